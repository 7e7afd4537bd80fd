package lock

import (
	"context"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// modelKey is the key that etcd's calls use for modelSession.
const modelKey = "l/7"

func TestModelOfEtcdCalls(t *testing.T) {
	faults := testenv.Sized(1, 2)
	if testing.Short() {
		faults--
	}
	for name, scenario := range etcdScenarios {
		t.Run(name, func(t *testing.T) {
			t.Log(explore(t, func(m *memory) Keyspace { return commanded{m} }, scenario, faults), "states")
		})
	}
}

// sessionRequest is a waiting request of the lock API on the lease of etcd's calls.
func sessionRequest() Request {
	return Request{Name: "l", Client: "a", ID: "1", Session: modelSession, Wait: time.Hour}
}

var etcdScenarios = map[string]func(*schedule){
	"a single Lock": func(s *schedule) {
		s.spawn("only", func(ctx context.Context) {
			if s.lock(ctx, 0, "1") != nil && ctx.Err() != nil {
				s.violation = "a caller that has hung up keeps the lock"
			}
		})
	},
	"racing Locks": func(s *schedule) {
		s.spawn("first", s.locking(0)).abandoned = true
		s.spawn("retry", s.locking(1))
	},
	"a waiting Lock is retried": func(s *schedule) {
		s.retryInQueue(s.locking(0), s.locking(1))
	},
	"a waiting Lock is retried in a divided queue": func(s *schedule) {
		s.m.divided = true
		s.retryInQueue(s.locking(0), s.locking(1))
	},
	"a waiting Campaign is retried": func(s *schedule) {
		s.retryInQueue(s.campaigning(0, "old"), s.campaigning(1, "new"))
	},
	"both calls of a waiter are abandoned": func(s *schedule) {
		s.retryInQueue(s.locking(0), s.locking(1)).abandoned = true
	},
	"late duplicates of a granted Lock": func(s *schedule) {
		s.lock(context.Background(), 0, "1")
		s.spawn("duplicate", s.locking(0)).abandoned = true
		s.spawn("another", s.campaigning(1, "v"))
	},
	"a leader campaigns again": func(s *schedule) {
		s.campaign(context.Background(), 0, "1", "old")
		s.spawn("again", s.campaigning(1, "new"))
	},
	"a Proclaim after a failed one": func(s *schedule) {
		p := s.campaign(context.Background(), 0, "1", "old")
		s.spawn("leader", func(ctx context.Context) {
			_, _ = s.nodes[0].Proclaim(ctx, *p, []byte("first"))
			if _, err := s.nodes[1].Proclaim(context.WithoutCancel(ctx), *p, []byte("second")); err == nil {
				s.proclaimed = "second"
			}
		})
		s.spawn("duplicate", s.locking(1))
	},
	"a Campaign after a failed Resign": func(s *schedule) {
		p := s.campaign(context.Background(), 0, "1", "v")
		s.spawn("leader", func(ctx context.Context) {
			s.giveUp(ctx, etcdHold("1", p), func() error {
				_, err := s.nodes[0].Resign(ctx, *p)
				return err
			})
			s.campaign(context.WithoutCancel(ctx), 1, "2", "v")
		})
	},
	"a Lock after a failed Unlock": func(s *schedule) {
		p := s.lock(context.Background(), 0, "1")
		s.spawn("holder", func(ctx context.Context) {
			s.unlock(ctx, 0, p)
			s.lock(context.WithoutCancel(ctx), 1, "2")
		})
	},
	"a Lock after a retried Unlock": func(s *schedule) {
		p := s.lock(context.Background(), 0, "1")
		s.spawn("holder", func(ctx context.Context) {
			s.unlock(ctx, 0, p)
			s.unlock(context.WithoutCancel(ctx), 1, p)
			s.lock(context.WithoutCancel(ctx), 1, "2")
		})
	},
	"an acquire races a Lock": func(s *schedule) {
		s.spawn("acquire", s.acquiring(0, sessionRequest())).abandoned = true
		s.spawn("lock", s.locking(1))
	},
	"a Lock joins a waiting acquire": func(s *schedule) {
		s.retryInQueue(s.acquiring(0, sessionRequest()), s.locking(1)).abandoned = true
	},
	"a Lock finds a parked entry": func(s *schedule) {
		g := s.rival()
		r := sessionRequest()
		r.KeepPosition = true
		parked := s.spawn("parked", s.acquiring(0, r))
		s.drain()
		s.take(step{parked, "hangs up", parked.hangUp})
		s.drain()
		if s.m.kvs[modelKey] == nil {
			s.violation = "the entry was not parked"
		}
		s.spawn("lock", s.locking(1)).abandoned = true
		s.unfinished = true
		s.spawn("release", s.releasing(0, g, "1"))
	},
	"a Lock and the release of an acquire": func(s *schedule) {
		g := s.acquire(context.Background(), 0, sessionRequest())
		s.spawn("release", s.releasing(0, g, "1"))
		s.spawn("lock", s.locking(1))
	},
	"a Lock and releases without a request ID": func(s *schedule) {
		g := s.acquire(context.Background(), 0, sessionRequest())
		s.lock(context.Background(), 1, "1")
		s.released[modelGrant{g.Name, g.Client, "1", g.Token}] = true
		s.spawn("release", s.releasing(0, g, ""))
		s.spawn("duplicate", s.releasing(1, g, ""))
	},
	"an election on the entry of an acquire": func(s *schedule) {
		r := sessionRequest()
		r.Mode = Shared
		g := s.acquire(context.Background(), 0, r)
		s.proclaimed = string(s.m.kvs[modelKey].Value)
		s.spawn("campaign", s.campaigning(1, "v"))
		s.spawn("proclaim", func(ctx context.Context) { _, _ = s.nodes[1].Proclaim(ctx, g.EntryRef, []byte("v")) })
	},
}

// rival takes the lock for another client.
func (s *schedule) rival() *Grant {
	return s.acquire(context.Background(), 0, Request{Name: "l", Client: "b", ID: "1", TTL: time.Hour})
}

// retryInQueue queues first behind a rival. The client abandons that call for retry, while the rival releases.
func (s *schedule) retryInQueue(first, retry func(context.Context)) *actor {
	g := s.rival()
	abandoned := s.spawn("first", first)
	s.drain()
	abandoned.abandoned = true
	s.spawn("release", s.releasing(0, g, "1"))
	return s.spawn("retry", retry)
}

// etcdHold identifies a grant of etcd's calls. The retries of a call share a request.
func etcdHold(request string, p *EntryRef) modelGrant {
	return modelGrant{"l", "etcd", request, p.Token}
}

func (s *schedule) lock(ctx context.Context, node int, request string) *EntryRef {
	held, err := s.nodes[node].Lock(ctx, []byte("l"), modelSession)
	if err != nil {
		return nil
	}
	s.record(etcdHold(request, &held.EntryRef))
	return &held.EntryRef
}

func (s *schedule) campaign(ctx context.Context, node int, request, value string) *EntryRef {
	won, err := s.nodes[node].Campaign(ctx, []byte("l"), modelSession, []byte(value))
	if err != nil {
		return nil
	}
	s.record(etcdHold(request, &won.EntryRef))
	return &won.EntryRef
}

func (s *schedule) unlock(ctx context.Context, node int, p *EntryRef) {
	s.giveUp(ctx, etcdHold("1", p), func() error {
		_, err := s.nodes[node].Unlock(ctx, []byte(p.Key))
		return err
	})
}

func (s *schedule) locking(node int) func(context.Context) {
	return func(ctx context.Context) { s.lock(ctx, node, "1") }
}

func (s *schedule) campaigning(node int, value string) func(context.Context) {
	return func(ctx context.Context) { s.campaign(ctx, node, "1", value) }
}

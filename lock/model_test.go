package lock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// The model check runs the real Service at two nodes under every interleaving of their store calls. A
// fault is a caller that hangs up, a store call that is refused, or a write that fails and applies at any later time.

const (
	modelSession  = 7
	hedgeScenario = "a hedge that times out during the hand-off"
	shortWait     = time.Millisecond
)

func checkModel(t *testing.T, faults int, store func(*memory) Keyspace) {
	t.Helper()
	for name, scenario := range scenarios {
		t.Run(name, func(t *testing.T) {
			faults := faults
			// The hedge's timeout is a fault already. Short runs are for the race detector.
			if name == hedgeScenario || testing.Short() {
				faults--
			}
			t.Log(explore(t, store, scenario, faults), "states")
		})
	}
}

// modelRequest is a try-lock of client a.
func modelRequest(id string) Request { return Request{Name: "l", Client: "a", ID: id, TTL: time.Hour} }

var scenarios = map[string]func(*schedule){
	"a retry at another node": func(s *schedule) {
		s.spawn("first", s.acquiring(0, modelRequest("1")))
		s.spawn("retry", s.acquiring(1, modelRequest("1")))
	},
	"a retry after the first attempt applied": func(s *schedule) {
		s.spawn("first", s.acquiring(0, modelRequest("1")))
		paused := s.pending[0] // its node has not seen the outcome yet
		paused.apply()
		paused.apply = func() {}
		s.acquire(context.Background(), 1, modelRequest("1"))
	},
	"late duplicates of a granted request": func(s *schedule) {
		r := Request{Name: "l", ID: "1", Session: modelSession}
		s.acquire(context.Background(), 0, r)
		s.spawn("duplicate", s.acquiring(0, r))
		s.spawn("another", s.acquiring(1, r))
	},
	"a duplicate, a release and a rival": func(s *schedule) {
		g := s.acquire(context.Background(), 0, modelRequest("1"))
		s.spawn("duplicate", s.acquiring(1, modelRequest("1")))
		s.spawn("release", s.releasing(0, g, "1"))
		s.spawn("rival", s.acquiring(1, Request{Name: "l", Client: "b", ID: "1", TTL: time.Hour}))
	},
	"a duplicated release and the next acquire": func(s *schedule) {
		g := s.acquire(context.Background(), 0, modelRequest("1"))
		s.spawn("release", s.releasing(0, g, "1"))
		s.spawn("duplicate", s.releasing(1, g, "1"))
		s.spawn("next", s.acquiring(1, modelRequest("2")))
	},
	hedgeScenario: func(s *schedule) {
		g := s.acquire(context.Background(), 0, Request{Name: "l", Client: "b", ID: "1", TTL: time.Hour})
		r := modelRequest("1")
		r.Wait = time.Hour
		s.spawn("first", s.acquiring(0, r))
		s.drain()
		r.Wait = shortWait
		s.spawn("hedge", s.acquiring(1, r)).impatient = true
		s.spawn("release", s.releasing(0, g, "1"))
	},
	"duplicated renewals of a lock with a delay": func(s *schedule) {
		r := modelRequest("1")
		r.Delay = time.Minute
		g := s.acquire(context.Background(), 0, r)
		s.spawn("extend", s.renewing(0, g, 2*time.Hour))
		s.spawn("duplicate", s.renewing(1, g, 2*time.Hour))
	},
	"a retry with a minimum": func(s *schedule) {
		r := Request{Name: "l", ID: "1", Session: modelSession, Minimum: time.Hour}
		s.spawn("first", s.acquiring(0, r))
		s.spawn("retry", s.acquiring(1, r))
	},
	"the start of a minimum and a release": func(s *schedule) {
		r := Request{Name: "l", ID: "1", Session: modelSession, Minimum: time.Hour, DeferMinimum: true}
		g := s.acquire(context.Background(), 0, r)
		r.DeferMinimum = false
		s.spawn("start", s.acquiring(1, r))
		s.spawn("release", s.releasing(0, g, "1"))
	},
	"a release with a minimum and a reentrant request": func(s *schedule) {
		r := modelRequest("1")
		r.Minimum = time.Hour
		g := s.acquire(context.Background(), 0, r)
		s.spawn("inner", s.acquiring(1, modelRequest("2")))
		s.spawn("release", s.releasing(0, g, "1"))
	},
	"renewals and a release": func(s *schedule) {
		g := s.acquire(context.Background(), 0, modelRequest("1"))
		s.spawn("extend", s.renewing(0, g, 2*time.Hour))
		s.spawn("renew", s.renewing(1, g, 0))
		s.spawn("release", s.releasing(1, g, "1"))
	},
	"a lock's lease as a session": func(s *schedule) {
		g := s.acquire(context.Background(), 0, modelRequest("1"))
		s.spawn("other lock", s.acquiring(1, Request{Name: "m", Client: "a", ID: "2", Session: g.Lease}))
		s.spawn("shorten", s.renewing(0, g, time.Minute))
		s.spawn("release", s.releasing(0, g, "1"))
	},
	"reentry through the lock's lease": func(s *schedule) {
		g := s.acquire(context.Background(), 0, modelRequest("1"))
		s.spawn("inner", s.acquiring(1, Request{Name: "l", Client: "a", ID: "2", Session: g.Lease, Wait: time.Hour}))
		s.spawn("release", s.releasing(0, g, "1"))
	},
	"a late duplicate for several keys": func(s *schedule) {
		g := s.acquire(context.Background(), 0, modelRequest("1"), "m")
		s.spawn("duplicate", s.acquiring(1, modelRequest("1"), "m"))
		s.spawn("release", s.releasing(0, g, "1"))
	},
}

// acquire records the grants for r.Name and more, and returns the first.
func (s *schedule) acquire(ctx context.Context, node int, r Request, more ...string) *Grant {
	grants, err := s.nodes[node].AcquireAll(ctx, append(more, r.Name), &r)
	if err != nil {
		return nil
	}
	for _, g := range grants {
		s.record(modelGrant{g.Name, r.Client, r.ID, g.Token})
		if g.Minimum > 0 {
			s.minimum.Store(g.Token)
		}
	}
	return grants[0]
}

func (s *schedule) record(hold modelGrant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.grants, s.regranted = append(s.grants, hold), s.regranted || s.released[hold]
}

func (s *schedule) acquiring(node int, r Request, more ...string) func(context.Context) {
	return func(ctx context.Context) { s.acquire(ctx, node, r, more...) }
}

func (s *schedule) releasing(node int, g *Grant, request string) func(context.Context) {
	return func(ctx context.Context) {
		s.giveUp(ctx, modelGrant{g.Name, g.Client, request, g.Token}, func() error {
			return releaseError(s.nodes[node].Release(ctx, g.Name, g.Client, g.Token, request))
		})
	}
}

// giveUp counts a hold as released only from the scheduled moment at which the client sends the release.
func (s *schedule) giveUp(ctx context.Context, hold modelGrant, release func() error) {
	_, err := scheduled(ctx, s.m, "send", func() (*struct{}, error) {
		s.released[hold] = true
		return nil, nil
	})
	if err != nil || release() != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.failed = true
	}
}

func (s *schedule) renewing(node int, g *Grant, ttl time.Duration) func(context.Context) {
	return func(ctx context.Context) {
		l, err := s.nodes[node].Renew(ctx, g.Name, g.Client, g.Token, ttl)
		s.mu.Lock()
		defer s.mu.Unlock()
		if errors.Is(err, ErrNotHolder) && len(s.released) == 0 || err == nil && l.TTL < ttl {
			s.violation = fmt.Sprintf("a holder's renewal for %v returned %+v, %v", ttl, l, err)
		}
	}
}

// check returns a violated invariant, or "". Every unreleased grant must be first in its queue, with a
// lease. If no write has failed, all calls must finish and leave no other entry. The exception is an entry
// that a claim found at the head of a divided queue: the claimant cannot tell whether another call has returned its grant.
func (s *schedule) check(finished bool) string {
	held := map[int64]bool{}
	if token := s.minimum.Load(); token != 0 {
		held[token] = true
		if !slices.ContainsFunc(s.m.scan(oldest("l/")).Kvs, func(kv *mvccpb.KeyValue) bool {
			return kv.CreateRevision == token && keys.IsCountdown(kv.Lease) && s.m.ttls[kv.Lease] > 3600
		}) {
			return "the minimum hold has ended early"
		}
	}
	for _, g := range s.grants {
		if s.released[g] {
			continue
		}
		held[g.token] = true
		if kvs := s.m.scan(oldest(g.name + "/")).Kvs; len(kvs) == 0 || kvs[0].CreateRevision != g.token || s.m.ttls[kvs[0].Lease] == 0 {
			return fmt.Sprintf("the grant %+v does not hold its lock", g)
		}
	}
	if kv := s.m.kvs[modelKey]; s.proclaimed != "" && string(kv.GetValue()) != s.proclaimed {
		return fmt.Sprintf("the leader's value is %q after it has proclaimed %q", kv.GetValue(), s.proclaimed)
	}
	if !finished || s.failed || s.regranted {
		return s.violation
	}
	for _, kv := range s.m.kvs {
		claimedHead := s.m.claimedHead && kv.ModRevision == s.m.checkedClaim
		// A release cannot tell whether the start of a minimum has returned its grant.
		if !held[kv.CreateRevision] && !claimedHead && (len(s.released) == 0 || !keys.IsCountdown(kv.Lease)) {
			return fmt.Sprintf("the entry %s %s was left behind", kv.Key, kv.Value)
		}
	}
	for _, a := range s.actors {
		if !a.done {
			return a.name + " never finishes"
		}
	}
	return s.violation
}

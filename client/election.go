package client

import (
	"context"
	"fmt"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// Campaign waits until the session leads the election, which is compatible with etcd's
// concurrency.Election. The grant represents the leadership, and Release resigns. With an empty value, the server
// takes the candidate for the waiter of a lock, and reports a long wait as a fault.
func (s *Session) Campaign(ctx context.Context, election, value string) (*Grant, error) {
	g, err := s.campaign(ctx, election, value)
	return g, failed(election, err)
}

func (s *Session) campaign(ctx context.Context, election, value string) (*Grant, error) {
	return s.acquireBy(ctx, election, true, func(sc *scope, sl *slot) (place, error) {
		l := line{slot: sl, election: true}
		// Only a server that offers to reuse sessions takes candidates in its lock service.
		if s.kind == nil || len(value) > maxCandidateValue || !utf8.ValidString(election) {
			return l.acquire(sc.context(), value, true)
		}
		p, _, err := l.ask(sc, &latchkeyv1.AcquireRequest{
			LockKey: election, SessionId: int64(s.id), CandidateValue: []byte(value), BlockTimeMs: maxBlock.Milliseconds(), SkipRenewal: true,
		})
		switch reasonOf(err) {
		case latchkeyv1.ReasonEntryLost:
			err = ErrTaken
		case latchkeyv1.ReasonSessionNotFound:
			err = rpctypes.ErrLeaseNotFound
		}
		return p, err
	})
}

// maxCandidateValue is the longest value that a candidate sends on a lock stream, whose batches are small.
const maxCandidateValue = 4096

// Proclaim changes the leader's value without a new election. If the leadership has ended, it returns
// the same error as Lost. For a shared lock or a part of a semaphore it returns ErrOption.
func (g *Grant) Proclaim(ctx context.Context, value string) error {
	if g.shared {
		return fmt.Errorf("%w: Proclaim would make a shared lock or semaphore exclusive; use Campaign or Metadata", ErrOption)
	}
	ctx, cancel := g.s.within(ctx)
	defer cancel()
	kv, err := g.s.c.get(ctx, g.key)
	for err == nil && g.Lost() == nil {
		if kv.GetCreateRevision() != g.token {
			g.taken()
			break
		}
		// The condition keeps a delayed attempt from overwriting a later value.
		unchanged := clientv3.Compare(clientv3.ModRevision(g.key), "=", kv.ModRevision)
		var resp *clientv3.TxnResponse
		api := g.s.c.kv()
		resp, err = hedge.Do(ctx, &g.s.c.conns.pacer, func(ctx context.Context) (*clientv3.TxnResponse, error) {
			return api.Txn(ctx).If(unchanged).Then(clientv3.OpPut(g.key, value, clientv3.WithLease(g.s.id))).Commit()
		})
		if err != nil || resp.Succeeded {
			break
		}
		kv, err = g.s.c.get(ctx, g.key)
		if kv.GetCreateRevision() == g.token && string(kv.Value) == value {
			break // another attempt wrote it
		}
	}
	if lost := g.Lost(); lost != nil {
		return lost
	}
	return err
}

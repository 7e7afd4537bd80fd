package lock

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router"
)

// refusingStore fails all transactions, and the grants of leases above DefaultTTL. The caller then hangs up.
type refusingStore struct {
	Keyspace

	err    error
	hangUp func()
}

func (s refusingStore) Write(ctx context.Context, b router.Batch) {
	if _, command := b.Writes[0].Request.(*lockcmd.Command); command {
		b.Writes[0].Result = &lockcmd.Result{Status: lockcmd.Unsupported} // so that a pair of leases is granted singly
		return
	}
	if _, txn := b.Writes[0].Request.(*pb.TxnRequest); !txn {
		s.Keyspace.Write(ctx, b)
		return
	}
	s.hangUp()
	b.Fail(s.err)
}

func (s refusingStore) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest, quota router.Quota) (*pb.LeaseGrantResponse, error) {
	if r.TTL > DefaultTTL {
		return nil, s.err
	}
	return s.Keyspace.LeaseGrant(ctx, r, quota)
}

func TestRefusedCallsLeaveNoLease(t *testing.T) {
	runInSteps(t, func(e *env) {
		e.grant(1)
		errOf := func(_ any, err error) error { return err }
		for name, call := range map[string]func(context.Context) error{
			"Lock":              func(ctx context.Context) error { return errOf(e.Lock(ctx, []byte("l"), 0)) },
			"Lock with a lease": func(ctx context.Context) error { return errOf(e.Lock(ctx, []byte("l"), 1)) },
			"Campaign":          func(ctx context.Context) error { return errOf(e.Campaign(ctx, []byte("l"), 0, nil)) },
			"Proclaim":          func(ctx context.Context) error { return errOf(e.Proclaim(ctx, EntryRef{Key: "l/1"}, nil)) },
			"Acquire":           func(ctx context.Context) error { return errOf(e.Acquire(ctx, ask("a"))) },
			"Acquire with a delay": func(ctx context.Context) error {
				return errOf(e.Acquire(ctx, &Request{Name: "l", TTL: DefaultTTL * time.Second, Delay: time.Second}))
			},
		} {
			for _, refusal := range []error{auth.ErrPermissionDenied, budget.ErrExhausted, raft.ErrTooManyRequests} {
				ctx, cancel := context.WithCancel(e.ctx())
				e.store = refusingStore{e.store, refusal, cancel}
				before := e.leases()
				if err := call(ctx); !errors.Is(err, refusal) || e.leases() != before {
					e.t.Errorf("%s: got %v and %d more leases, want %v and none", name, err, e.leases()-before, refusal)
				}
			}
		}
	})
}

package router

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
)

// leaseCheck is a check of the caller's permission for every key of a lease.
type leaseCheck struct {
	// home is the shard that owns the lease id.
	home  dataShard
	id    int64
	right func(id auth.Identity, key, end []byte) error
	// scope limits the read barriers. It and admit may be nil.
	scope *contract.Scope
	admit contract.AdmitFunc
}

// mayRenew checks the caller's permission to write every key of a lease.
func (r *routing) mayRenew(ctx context.Context, a access, home dataShard, id int64, admit contract.AdmitFunc) error {
	if !a.users.Enabled {
		return r.holdsOnAll(a)
	}
	writable, all := a.users.Writable(a.id)
	c := leaseCheck{home: home, id: id, right: a.users.Write, admit: admit, scope: &contract.Scope{Lease: id, Restricted: !all, Writable: writable}}
	if err := r.everyKey(ctx, a, c); !errors.Is(err, auth.ErrPermissionDenied) {
		return err
	}
	c.scope = nil // the denial may be about a key whose deletion is pending
	return r.everyKey(ctx, a, c)
}

// everyKey checks the sender's right to every key of a lease that was attached before the
// call, wherever it lies. It also confirms that the users and roles are current.
func (r *routing) everyKey(ctx context.Context, a access, c leaseCheck) error {
	if err := r.confirmScope(ctx, c.home, c.scope); err != nil {
		return err
	}
	if a.users.Admin(a.id) != nil {
		if err := r.everyKeyOf(ctx, a, c); err != nil {
			return err
		}
	}
	return r.holdsOnAll(a)
}

// everyKeyOf is everyKey behind a proof that this node's replica of the home is the newest:
// so are the shards that it names.
func (r *routing) everyKeyOf(ctx context.Context, a access, c leaseCheck) error {
	if c.id == 0 {
		return nil // no lease has this ID, which would ask for the keys of all
	}
	owned, err := c.home.ownedLease(ctx, c.id, c.scope)
	if err != nil {
		return err
	}
	holders, err := r.withHolders(c.home, owned.registered)
	if err != nil {
		return err
	}
	holders = slices.DeleteFunc(holders, func(d dataShard) bool { return a.covers(d, c.right) })
	if err := r.confirmOthers(ctx, c, holders); err != nil {
		return err
	}
	for _, d := range holders {
		if err := a.everyKey(ctx, d, c.id, c.right); err != nil {
			return err
		}
	}
	return nil
}

// confirmOthers confirms the shards that may have keys of a lease, except its owner.
func (r *routing) confirmOthers(ctx context.Context, c leaseCheck, holders []dataShard) error {
	needed := []uint64{c.home.ShardID()}
	for _, d := range holders {
		if d != c.home {
			needed = append(needed, d.ShardID())
		}
	}
	if len(needed) == 1 {
		return nil
	}
	if c.admit != nil {
		if err := c.admit(needed); err != nil {
			return err
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, id := range needed[1:] {
		g.Go(func() error { return r.confirmScope(ctx, r.shards[id], c.scope) })
	}
	return g.Wait()
}

// mayUse checks the sender's right to use leases in a command for d: all that hangs on
// them elsewhere must be the sender's to write. What hangs on them in d, and that users and
// roles have not changed, is checked where the command applies.
func (r *routing) mayUse(ctx context.Context, a access, d dataShard, leases ...int64) error {
	if !a.checksElsewhere(d, leases) {
		return nil
	}
	for _, id := range leases {
		home, err := r.lease(id)
		if err != nil {
			return err
		}
		if err := r.confirm(ctx, home); err != nil {
			return err
		}
		err = r.everyKeyOf(ctx, a, leaseCheck{home: home, id: id, right: func(id auth.Identity, key, end []byte) error {
			if a.users.Write(id, key, end) != nil {
				return a.users.Refusal(id)
			}
			return nil
		}})
		if err != nil {
			return err
		}
	}
	return nil
}

// checksElsewhere reports whether the use of leases in a command for d needs a check on other shards.
func (a access) checksElsewhere(d dataShard, leases []int64) bool {
	return len(leases) > 0 && d.Shape().Ordered && a.users.Admin(a.id) != nil
}

// mayHear reports whether the sender may hear of the keys of a lease, which were looked up
// before the call.
func (r *routing) mayHear(ctx context.Context, a access, home dataShard, keys [][]byte) error {
	if a.users.Enabled {
		// A promise proves which keys there are, not which fences.
		if err := r.confirm(ctx, home); err != nil {
			return err
		}
	}
	if a.users.Admin(a.id) != nil {
		for _, key := range keys {
			if err := a.users.Read(a.id, key, nil); err != nil {
				return err
			}
		}
	}
	return r.holdsOnAll(a)
}

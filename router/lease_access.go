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
	// owner is the shard that owns the lease id.
	owner dataShard
	id    int64
	right func(id auth.Identity, key, end []byte) error
	// scope, if set, narrows the check's read barriers. admit, if set, is called before a wait for other shards.
	scope *contract.Scope
	admit contract.AdmitFunc
}

// mayRenew checks the caller's permission to write every key of a lease.
func (r *routing) mayRenew(ctx context.Context, a access, owner dataShard, id int64, admit contract.AdmitFunc) error {
	if !a.users.Enabled {
		return r.stillValidOnAll(a)
	}
	writable, all := a.users.Writable(a.id)
	c := leaseCheck{owner: owner, id: id, right: a.users.Write, admit: admit, scope: &contract.Scope{Lease: id, Restricted: !all, Writable: writable}}
	if err := r.everyKey(ctx, a, c); !errors.Is(err, auth.ErrPermissionDenied) {
		return err
	}
	// Recheck with full read barriers: a scoped one may have missed the deletion of the forbidden key.
	c.scope = nil
	return r.everyKey(ctx, a, c)
}

// everyKey checks the caller's permission for every key, on any shard, that was attached to a lease before the call. It
// also confirms that the users and roles are current.
func (r *routing) everyKey(ctx context.Context, a access, c leaseCheck) error {
	if err := r.confirmScope(ctx, c.owner, c.scope); err != nil {
		return err
	}
	if a.users.Admin(a.id) != nil {
		if err := r.everyKeyOf(ctx, a, c); err != nil {
			return err
		}
	}
	return r.stillValidOnAll(a)
}

// shardsToCheck returns the shards on which a lease may have keys that the caller has no permission for. It requires a
// read barrier of the owning shard.
func (r *routing) shardsToCheck(ctx context.Context, a access, c leaseCheck) ([]dataShard, error) {
	if c.id == 0 {
		return nil, nil // no lease has ID 0, which everyKey takes to mean all leases
	}
	owned, err := c.owner.ownedLease(ctx, c.id, c.scope)
	if err != nil {
		return nil, err
	}
	holders, err := r.leaseShards(c.owner, owned.registered)
	return slices.DeleteFunc(holders, func(d dataShard) bool { return a.covers(d, c.right) }), err
}

// everyKeyOf is everyKey after the read barrier of the owning shard.
func (r *routing) everyKeyOf(ctx context.Context, a access, c leaseCheck) error {
	holders, err := r.shardsToCheck(ctx, a, c)
	if err != nil {
		return err
	}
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

// confirmOthers passes read barriers on the shards that may have keys of a lease, except its owner.
func (r *routing) confirmOthers(ctx context.Context, c leaseCheck, holders []dataShard) error {
	needed := []uint64{c.owner.ShardID()}
	for _, d := range holders {
		if d != c.owner {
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

// mayListKeys checks the caller's permission to read the keys of a lease, which must have been listed before the call.
func (r *routing) mayListKeys(ctx context.Context, a access, owner dataShard, keys [][]byte) error {
	if a.users.Enabled {
		// Reading the keys at a closed revision does not reveal auth changes, which take no revision. A read barrier does.
		if err := r.confirm(ctx, owner); err != nil {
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
	return r.stillValidOnAll(a)
}

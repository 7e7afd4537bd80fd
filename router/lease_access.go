package router

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/shard"
)

// leaseCheck is a check of the caller's permission to write every key of some leases.
type leaseCheck struct {
	access

	mode Mode
	// scope, if set, narrows the read barriers. admit, if set, is called before a wait for shards other than the lease's owner.
	scope *shard.Scope
	admit AdmitFunc
}

// mayRenew checks the caller's permission to write every key of a lease.
func (r *routing) mayRenew(ctx context.Context, a access, id int64, admit AdmitFunc) error {
	if !a.users.Enabled {
		return r.stillValidOnAll(a)
	}
	writable, all := a.users.Writable(a.id)
	c := leaseCheck{access: a, admit: admit, scope: &shard.Scope{Lease: id, Restricted: !all, Writable: writable}}
	err := r.leaseErrors(ctx, c, id)[0]
	if errors.Is(err, auth.ErrPermissionDenied) {
		// Recheck with full read barriers: a scoped one may have missed the deletion of the forbidden key.
		c.scope = nil
		err = r.leaseErrors(ctx, c, id)[0]
	}
	return cmp.Or(err, r.stillValidOnAll(a))
}

// leaseErrors checks the keys that were attached to some leases before the call, and returns an error or nil for each lease.
// The leases share one read barrier per shard: first of their owning shards, and then of their registered shards.
func (r *routing) leaseErrors(ctx context.Context, c leaseCheck, ids ...int64) []error {
	errs, owners, registered := make([]error, len(ids)), make([]dataShard, len(ids)), make([][]dataShard, len(ids))
	for i, id := range ids {
		owners[i], errs[i] = r.lease(id)
		if errs[i] != nil {
			return slices.Repeat(errs[i:i+1], len(ids))
		}
	}
	barriers := make(map[dataShard]*error)
	r.confirmEach(ctx, c, owners, barriers)
	for i, id := range ids {
		errs[i] = *barriers[owners[i]]
		if errs[i] == nil {
			registered[i], errs[i] = r.shardsToCheck(ctx, c, owners[i], id)
		}
	}
	r.confirmEach(ctx, c, slices.Concat(registered...), barriers)
	for i, id := range ids {
		for _, d := range registered[i] {
			errs[i] = cmp.Or(errs[i], *barriers[d])
			if errs[i] == nil {
				errs[i] = c.everyKey(ctx, d, id, c.users.Write)
			}
		}
	}
	return errs
}

// shardsToCheck returns the shards on which a lease may have keys that the caller may not write. It requires a read
// barrier of the owning shard.
func (r *routing) shardsToCheck(ctx context.Context, c leaseCheck, owner dataShard, id int64) ([]dataShard, error) {
	if id == 0 || c.users.Admin(c.id) == nil { // no lease has ID 0, which everyKey takes to mean all leases
		return nil, nil
	}
	owned, err := owner.ownedLease(ctx, id, c.scope)
	if err != nil {
		return nil, err
	}
	registered, err := r.leaseShards(owner, owned.registered)
	if err != nil {
		return nil, err
	}
	registered = slices.DeleteFunc(registered, func(d dataShard) bool { return c.covers(d, c.users.Write) })
	needed := []uint64{owner.ShardID()}
	for _, d := range registered {
		if d != owner {
			needed = append(needed, d.ShardID())
		}
	}
	if c.admit != nil && len(needed) > 1 {
		if err := c.admit(needed); err != nil {
			return nil, err
		}
	}
	return registered, nil
}

// confirmEach runs concurrent read barriers of the shards that are not in results yet, and adds their results.
func (r *routing) confirmEach(ctx context.Context, c leaseCheck, shards []dataShard, results map[dataShard]*error) {
	var running sync.WaitGroup
	defer running.Wait()
	for i, d := range shards {
		if results[d] != nil {
			continue
		}
		err := new(error)
		results[d] = err
		if i < len(shards)-1 {
			running.Go(func() { *err = r.confirmFor(ctx, c, d) })
		} else {
			*err = r.confirmFor(ctx, c, d) // the usual check has one shard, and so starts no goroutine
		}
	}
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

package router

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
)

// To use a lease, a caller must be permitted to write all its keys. Apply checks the keys on the command's own shard, and
// that the permissions have not changed. The gateway checks the keys on other shards beforehand.

const (
	// maxSharedBarrier is how long a group waits for a read barrier that only some of its writes need.
	maxSharedBarrier = 250 * time.Millisecond
	// ungroupedFor is how long groups avoid a shard after it was too slow for one.
	ungroupedFor = 10 * time.Second
)

// cooldown remembers that a shard was too slow for a group, so that the next groups do not wait for it in vain.
type cooldown struct{ since atomic.Pointer[time.Time] }

func (c *cooldown) active() bool {
	since := c.since.Load()
	return since != nil && time.Since(*since) < ungroupedFor
}

func (c *cooldown) startIfExpired(ctx context.Context) {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		c.since.Store(new(time.Now()))
	}
}

// checksLeases reports whether the gateway has to check the leases of a command for d.
func (a access) checksLeases(d dataShard) bool {
	return a.users.Admin(a.id) != nil && d.Shape().Ordered
}

// checkLeases returns the commands whose caller may use their leases, and fails the others.
func (r *routing) checkLeases(ctx context.Context, b contract.Batch, commands []command) []command {
	if len(commands) == 0 || !commands[0].access.checksLeases(commands[0].shard) {
		return commands
	}
	// If all commands use the same leases, none can delay another, so the check may wait as long as for a single write.
	mode, ids := contract.Single, []int64(nil)
	for i := range commands {
		if ids = append(ids, commands[i].leases...); !slices.Equal(commands[i].leases, commands[0].leases) {
			mode = contract.Grouped
		}
	}
	if len(ids) == 0 {
		return commands
	}
	if b.Mode == contract.Grouped {
		b.Waiting()
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	errs := slices.Repeat([]error{contract.ForLease}, len(ids))
	// Quota-exempt writes, such as lock releases, are declined instead of waiting for the check of another call's lease.
	if mode == contract.Single || b.Quota != contract.BeyondQuota {
		errs = r.leaseErrors(ctx, mode, commands[0].access, ids)
	}
	return slices.DeleteFunc(commands, func(c command) bool {
		for _, id := range c.leases {
			if i, _ := slices.BinarySearch(ids, id); errs[i] != nil {
				r.finish(b.Mode, &c, nil, errs[i])
				return true
			}
		}
		return false
	})
}

// mayUse checks that the caller may write all keys of the leases that a request to d uses, outside a batch.
func (r *routing) mayUse(ctx context.Context, a access, d dataShard, leases ...int64) error {
	var w contract.Write
	r.checkLeases(ctx, contract.Batch{}, []command{{access: a, shard: d, leases: leases, write: &w}})
	return w.Err
}

// leaseErrors returns nil for each lease that had, before the call, only keys that the caller may write. The leases share
// one read barrier of each shard: first of their owners, and then of the shards that those have registered.
func (r *routing) leaseErrors(ctx context.Context, mode contract.Mode, a access, ids []int64) []error {
	right := func(id auth.Identity, key, end []byte) error {
		if a.users.Write(id, key, end) != nil {
			return a.users.Refusal(id)
		}
		return nil
	}
	errs, owners, others := make([]error, len(ids)), make([]dataShard, len(ids)), make([][]dataShard, len(ids))
	for i, id := range ids {
		if owners[i], errs[i] = r.lease(id); errs[i] != nil {
			return slices.Repeat(errs[i:i+1], len(ids))
		}
	}
	passed := make(map[dataShard]*error)
	r.confirmEach(ctx, mode, owners, passed)
	for i, id := range ids {
		if errs[i] = *passed[owners[i]]; errs[i] == nil {
			others[i], errs[i] = r.shardsToCheck(ctx, a, leaseCheck{owner: owners[i], id: id, right: right})
		}
	}
	r.confirmEach(ctx, mode, slices.Concat(others...), passed)
	for i, id := range ids {
		for _, d := range others[i] {
			if errs[i] = cmp.Or(errs[i], *passed[d]); errs[i] == nil {
				errs[i] = a.everyKey(ctx, d, id, right)
			}
		}
	}
	return errs
}

// confirmEach runs concurrent read barriers of the shards that are not in results yet, and adds their results.
func (r *routing) confirmEach(ctx context.Context, mode contract.Mode, shards []dataShard, results map[dataShard]*error) {
	var running sync.WaitGroup
	defer running.Wait()
	for _, d := range shards {
		if results[d] == nil {
			err := new(error)
			results[d] = err
			running.Go(func() { *err = r.confirmFor(ctx, mode, d) })
		}
	}
}

// confirmFor is confirm, but declines instead of delaying a group for long.
func (r *routing) confirmFor(ctx context.Context, mode contract.Mode, d dataShard) error {
	if mode == contract.Single {
		return r.confirm(ctx, d)
	}
	// Without a local replica, each lease would take round trips of its own.
	if d.replica() == nil || !d.led() || d.replica().slowBarriers.active() {
		return contract.ForLease
	}
	limited, cancel := context.WithTimeout(ctx, maxSharedBarrier)
	defer cancel()
	if r.confirm(limited, d) == nil {
		return nil
	}
	if ctx.Err() == nil {
		d.replica().slowBarriers.startIfExpired(limited)
	}
	return contract.ForLease
}

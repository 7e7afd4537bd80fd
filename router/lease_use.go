package router

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"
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

// needsLeaseCheck reports whether the gateway has to check the leases of a command for d.
func (a access) needsLeaseCheck(d dataShard) bool {
	return a.users.Admin(a.id) != nil && d.Descriptor().Ordered
}

// checkLeases returns the commands whose caller may use their leases, and fails the others.
func (r *routing) checkLeases(ctx context.Context, b Batch, commands []command) []command {
	if len(commands) == 0 || !commands[0].access.needsLeaseCheck(commands[0].shard) {
		return commands
	}
	// If all commands use the same leases, none can delay another, so the check may wait as long as for a single write.
	mode, ids := Single, []int64(nil)
	for i := range commands {
		ids = append(ids, commands[i].leases...)
		if !slices.Equal(commands[i].leases, commands[0].leases) {
			mode = Grouped
		}
	}
	if len(ids) == 0 {
		return commands
	}
	if b.Mode == Grouped {
		b.Waiting()
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	errs := slices.Repeat([]error{ForLease}, len(ids))
	// Quota-exempt writes, such as lock releases, are declined instead of waiting for the check of another call's lease.
	if mode == Single || b.Quota != BeyondQuota {
		errs = r.leaseErrors(ctx, leaseCheck{access: commands[0].access, mode: mode}, ids...)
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
	if len(leases) == 0 || !a.needsLeaseCheck(d) {
		return nil
	}
	leases = slices.Compact(slices.Clone(leases)) // a transaction lists its lease once per put
	return a.refused(cmp.Or(r.leaseErrors(ctx, leaseCheck{access: a}, leases...)...))
}

// confirmFor passes a read barrier for a lease check. For a group, it declines if the shard is slow or remote.
func (r *routing) confirmFor(ctx context.Context, c leaseCheck, d dataShard) error {
	if c.mode == Single {
		return r.confirmScope(ctx, d, c.scope)
	}
	// Without a local replica, each lease would take round trips of its own.
	if d.replica() == nil || !d.led() || d.replica().slowBarriers.active() {
		return ForLease
	}
	limited, cancel := context.WithTimeout(ctx, maxSharedBarrier)
	defer cancel()
	if r.confirm(limited, d) == nil {
		return nil
	}
	if ctx.Err() == nil {
		d.replica().slowBarriers.startIfExpired(limited)
	}
	return ForLease
}

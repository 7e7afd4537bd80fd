package router

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
)

// To use a lease, a caller must be permitted to write all its keys. Apply checks the keys on the command's own shard, and
// that the permissions have not changed. The gateway checks the keys on other shards beforehand.

// maxGroupedCheck is how long a group waits for the shards of its leases. Some of its writes may not need the slow one.
const maxGroupedCheck = 250 * time.Millisecond

// checksLeases reports whether the gateway has to check the leases of a command for d.
func (a access) checksLeases(d dataShard) bool {
	return a.users.Admin(a.id) != nil && d.Shape().Ordered
}

// checkLeases returns the commands whose caller may use their leases, and fails the others.
func (r *routing) checkLeases(ctx context.Context, b contract.Batch, commands []command) []command {
	if len(commands) == 0 || !commands[0].access.checksLeases(commands[0].shard) {
		return commands
	}
	a, ids := commands[0].access, []int64(nil)
	for i := range commands {
		ids = append(ids, commands[i].leases...)
	}
	if len(ids) == 0 {
		return commands
	}
	if b.Mode == contract.Grouped {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, maxGroupedCheck)
		defer cancel()
		b.Waiting()
	}
	slices.Sort(ids)
	denied, err := r.deniedLeases(ctx, b.Mode, a, slices.Compact(ids))
	return slices.DeleteFunc(commands, func(c command) bool {
		for _, id := range c.leases {
			if err != nil {
				c.write.Err = cmp.Or(b.Mode.MayWait(contract.ForLease), err)
			} else if slices.Contains(denied, id) {
				c.write.Err = a.users.Refusal(a.id)
			}
		}
		return c.write.Done()
	})
}

// mayUse is checkLeases for a request to d that is not a command of a batch.
func (r *routing) mayUse(ctx context.Context, a access, d dataShard, leases ...int64) error {
	var w contract.Write
	r.checkLeases(ctx, contract.Batch{}, []command{{access: a, shard: d, leases: leases, write: &w}})
	return w.Err
}

var errDenied = errors.New("the caller may not write a key of the lease")

// deniedLeases returns the leases that had, before the call, a key that the caller may not write. The leases share
// one read barrier of each shard: first of their owners, and then of the shards that those have registered.
func (r *routing) deniedLeases(ctx context.Context, mode contract.Mode, a access, ids []int64) (denied []int64, err error) {
	right := func(id auth.Identity, key, end []byte) error {
		if a.users.Write(id, key, end) != nil {
			return errDenied
		}
		return nil
	}
	owners, holders := make([]dataShard, len(ids)), make([][]dataShard, len(ids))
	for i, id := range ids {
		if owners[i], err = r.lease(id); err != nil {
			return nil, err
		}
	}
	confirmed := make(map[dataShard]bool)
	if err := r.confirmEach(ctx, mode, owners, confirmed); err != nil {
		return nil, err
	}
	for i, id := range ids {
		if holders[i], err = r.shardsToCheck(ctx, a, leaseCheck{owner: owners[i], id: id, right: right}); err != nil {
			return nil, err
		}
	}
	if err := r.confirmEach(ctx, mode, slices.Concat(holders...), confirmed); err != nil {
		return nil, err
	}
	for i, id := range ids {
		for _, d := range holders[i] {
			if err := a.everyKey(ctx, d, id, right); errors.Is(err, errDenied) {
				denied = append(denied, id)
			} else if err != nil {
				return nil, err
			}
		}
	}
	return denied, nil
}

// confirmEach passes concurrent read barriers of the shards that are not in confirmed, and adds them.
func (r *routing) confirmEach(ctx context.Context, mode contract.Mode, shards []dataShard, confirmed map[dataShard]bool) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, d := range shards {
		if confirmed[d] {
			continue
		}
		confirmed[d] = true
		g.Go(func() error {
			// Without a local replica, each lease would take round trips of its own.
			if err := mode.MayWait(contract.ForLease); err != nil && (d.replica() == nil || !d.led()) {
				return err
			}
			return r.confirm(ctx, d)
		})
	}
	return g.Wait()
}

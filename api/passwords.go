package api

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// passwordWork runs bcrypt within the CPU budget.
type passwordWork struct {
	cpu *budget.Budget
	// took is the duration of the last hash in nanoseconds.
	took atomic.Int64
	// hashes counts the hashes so far.
	hashes   atomic.Uint64
	verified verifiedPasswords
}

// run calls hash with a slot of the CPU budget, and records its duration.
func (p *passwordWork) run(ctx context.Context, hash func() error) error {
	return p.withSlot(ctx, func() error { return p.timed(hash) })
}

// withSlot calls work with a slot of the CPU budget. bcrypt cannot be interrupted, so a queued call is refused once its
// deadline is less than two hashes away. Otherwise a full queue would only produce results that come too late.
func (p *passwordWork) withSlot(ctx context.Context, work func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	slot, ok := p.cpu.TryAcquire(ctx, 1)
	if !ok {
		if c := callOf(ctx); c != nil && c.conn.IsHolder() {
			ctx = budget.WithUrgent(ctx) // a lease holder's login is urgent: clientv3 needs it to reopen its keepalive stream
		}
		if deadline, ok := ctx.Deadline(); ok {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadlineCause(ctx, deadline.Add(-2*time.Duration(p.took.Load())), budget.ErrExhausted)
			defer cancel()
		}
		var err error
		if slot, err = p.cpu.Acquire(ctx, 1); err != nil {
			return err
		}
	}
	defer slot.Release()
	return work()
}

func (p *passwordWork) timed(hash func() error) error {
	p.hashes.Add(1)
	began := time.Now()
	defer func() { p.took.Store(int64(time.Since(began))) }()
	return hash()
}

// verify is auth.State.Verify with a cache. The hash is charged to the named user, so that users share the CPU fairly.
func (p *passwordWork) verify(ctx context.Context, users *auth.State, name, password string) (revision uint64, _ error) {
	u := users.Users[name]
	if !users.Enabled || u == nil || u.NoPassword {
		// There is no password to compare. Verify returns the right error without running bcrypt, so it needs no CPU slot.
		return users.Verify(name, password)
	}
	offered := p.verified.credential(u, password)
	if p.verified.matchAtOnce(offered) {
		return users.Revision, nil
	}
	return users.Revision, p.withSlot(budget.WithClient(ctx, budget.Client{User: name, Conn: budget.ClientOf(ctx).Conn}), func() error {
		if p.verified.match(offered) { // another login verified the same password while this one waited for its slot
			return nil
		}
		return p.timed(func() error {
			_, err := users.Verify(name, password)
			if err == nil {
				p.verified.add(offered)
			}
			return err
		})
	})
}

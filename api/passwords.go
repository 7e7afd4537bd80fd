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
}

// run calls hash in the caller's turn. bcrypt cannot be interrupted, so a queued call is refused once its
// deadline is less than two hashes away. Otherwise a full queue would only produce results that come too late.
func (p *passwordWork) run(ctx context.Context, hash func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	turn, ok := p.cpu.TryAcquire(ctx, 1)
	if !ok {
		if c := callOf(ctx); c != nil && c.conn != nil && c.conn.holder.Load() {
			ctx = budget.WithUrgent(ctx) // clientv3 must log in to reopen its keepalive stream
		}
		if deadline, ok := ctx.Deadline(); ok {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadlineCause(ctx, deadline.Add(-2*time.Duration(p.took.Load())), budget.ErrExhausted)
			defer cancel()
		}
		var err error
		if turn, err = p.cpu.Acquire(ctx, 1); err != nil {
			return err
		}
	}
	defer turn.Release()
	began := time.Now()
	defer func() { p.took.Store(int64(time.Since(began))) }()
	return hash()
}

// verify is auth.State.Verify. The work is charged to the named user, so that users take turns.
func (p *passwordWork) verify(ctx context.Context, users *auth.State, name, password string) (revision uint64, err error) {
	if u := users.Users[name]; !users.Enabled || u == nil || u.NoPassword {
		return users.Verify(name, password) // fails without hashing
	}
	err = p.run(budget.WithClient(ctx, budget.Client{User: name, Conn: budget.ClientOf(ctx).Conn}), func() error {
		revision, err = users.Verify(name, password)
		return err
	})
	return revision, err
}

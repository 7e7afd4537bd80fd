package lock

import (
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// freeKeptBytes is how much a tracker or a list keeps without a reservation.
const freeKeptBytes = 32 << 10

// reservation covers queue entries that stay in memory after their read. It is not safe for concurrent use.
type reservation struct {
	from    *budget.Budget
	grants  []budget.Grant
	covered int64
}

// cover adjusts the reservation to a size in bytes, for the client of ctx. It never waits, and reports whether there is room.
func (r *reservation) cover(ctx context.Context, size int64) bool {
	if size < r.covered/2 {
		r.release()
	}
	if size <= max(r.covered, freeKeptBytes) {
		return true
	}
	size += size / 8 // so that a growing queue needs few grants
	g, ok := r.from.TryAcquire(ctx, size-r.covered)
	if ok {
		r.grants, r.covered = append(r.grants, g), size
	}
	return ok
}

func (r *reservation) release() {
	for i := range r.grants {
		r.grants[i].Release()
	}
	r.grants, r.covered = nil, 0
}

// Waiters need only the order of a queue. A tracker's copies of the entries serve queries, and are optional. They are
// charged to the server at first. If its share of the budget is used up, the tracker drops them, and the next query
// whose own client has room restores them.

// fitEntries drops the copies of the entries if there is no room for them. mu must be held.
func (tr *tracker) fitEntries() {
	if tr.kvs != nil && !tr.memory.cover(tr.payer, tr.bytes.Load()) {
		tr.kvs, tr.index = nil, nil
		tr.memory.release()
	}
}

// restoreEntries makes a tracker that has dropped its entries read them again, if the client of ctx has room.
func (tr *tracker) restoreEntries(ctx context.Context) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.queue == nil || tr.kvs != nil || tr.err != nil || tr.restoring.Load() || !tr.memory.cover(ctx, tr.bytes.Load()) {
		return
	}
	tr.payer = budget.WithClient(tr.s.life.Context(), budget.ClientOf(ctx))
	if budget.Urgent(ctx) {
		tr.payer = budget.WithUrgent(tr.payer)
	}
	tr.restoring.Store(true)
	tr.signal()
}

// outlasts reports whether the tracker retries a read that a budget has refused. Only the first read of a queue that is
// too large fails, so keys that others add later cost no waiter its position.
func (tr *tracker) outlasts(err error) bool {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return errors.Is(err, budget.ErrExhausted) || errors.Is(err, budget.ErrTooLarge) && tr.queue != nil
}

package hedge

import (
	"context"
	"time"
)

const (
	budgetSlots = 32
	// maxBudgetWait keeps the requests for an unavailable shard from blocking the failover of others.
	maxBudgetWait = 2500 * time.Millisecond
)

// Budget limits the repeated attempts of all requests of a client. An attempt takes a slot for Delay, or until
// its request ends. Attempts that fail over to a working node therefore cost little, while those at a slow
// cluster are limited to a fixed rate. A nil Budget limits nothing.
type Budget struct{ slots chan struct{} }

// NewBudget returns the budget for one client.
func NewBudget() *Budget { return &Budget{make(chan struct{}, budgetSlots)} }

// Admit returns a channel that is closed when an attempt has a slot, has waited too long for one, or ctx has
// ended. ctx must end with the request.
func (b *Budget) Admit(ctx context.Context) <-chan struct{} {
	admitted := make(chan struct{})
	if b == nil {
		close(admitted)
		return admitted
	}
	go func() {
		defer close(admitted)
		select {
		case b.slots <- struct{}{}:
			held, cancel := context.WithTimeout(ctx, Delay)
			context.AfterFunc(held, func() { cancel(); <-b.slots })
		case <-time.After(Jitter(maxBudgetWait)):
		case <-ctx.Done():
		}
	}()
	return admitted
}

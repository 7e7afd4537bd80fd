package budget

import (
	"context"
	"errors"
	"slices"
	"time"
)

// ErrExhausted is returned to a client that a budget refuses.
var ErrExhausted = errors.New("budget: too many requests")

// Config describes a Budget.
type Config struct {
	// Name is the budget's label in metrics and logs.
	Name string
	// Limit is the capacity for ordinary work. It must be positive.
	Limit int64
	// Urgent is additional capacity, with its own queue, that urgent work uses instead. If it is zero, urgent work
	// is treated like ordinary work.
	Urgent int64
	// Queue bounds the waiting calls. If it is zero, no call waits.
	Queue int
}

// Budget is a fair weighted semaphore. It is safe for concurrent use. A nil Budget grants everything.
//
// The waiting client that holds least goes first, and clients that hold the same take turns. A client that holds
// something gets more only while it leaves a third of its holdings free, so one connection can take 3/4 of the
// limit. One user can take 7/8. A newcomer therefore finds room even if the others release nothing.
type Budget struct {
	name             string
	ordinary, urgent pool
}

// New returns an unused budget.
func New(c Config) *Budget {
	b := &Budget{name: c.Name}
	b.ordinary.init(c.Limit, c.Queue)
	b.urgent.init(c.Urgent, c.Queue)
	return b
}

func (b *Budget) poolOf(ctx context.Context) (*pool, Client) {
	client, urgent := callerOf(ctx)
	if urgent && b.urgent.limit > 0 {
		return &b.urgent, client
	}
	return &b.ordinary, client
}

// Acquire waits for n units for the client of ctx. A request for more than one user can take is reduced to that.
// It returns the cause of ctx if that ends first. If the queue overflows, the newest call of the client with the
// most waiting calls gets ErrExhausted.
//
// A caller must not wait while it holds a grant of the same budget, or it may wait for itself.
func (b *Budget) Acquire(ctx context.Context, n int64) (Grant, error) {
	if b == nil || n <= 0 {
		return Grant{}, nil
	}
	p, client := b.poolOf(ctx)
	g, w := p.enter(client, n, true)
	if w == nil {
		return g, nil
	}
	began := time.Now()
	defer func() { p.waited.Add(int64(time.Since(began))) }()
	select {
	case <-w.done:
	case <-ctx.Done():
		p.abandon(w, errors.Is(context.Cause(ctx), ErrExhausted))
	}
	if ctx.Err() != nil {
		w.grant.Release()
		return Grant{}, context.Cause(ctx)
	}
	return w.grant, w.err
}

// TryAcquire is Acquire without waiting. A failure does not count as a refusal.
func (b *Budget) TryAcquire(ctx context.Context, n int64) (Grant, bool) {
	if b == nil || n <= 0 {
		return Grant{}, true
	}
	p, client := b.poolOf(ctx)
	g, _ := p.enter(client, n, false)
	return g, g.n > 0
}

// TryAcquireEach takes n units if n calls of TryAcquire for one unit each would all succeed. Unlike one large request,
// it always leaves room for a newcomer.
func (b *Budget) TryAcquireEach(ctx context.Context, n int64) (Grant, bool) {
	first, ok := b.TryAcquire(ctx, 1)
	if !ok {
		return Grant{}, false
	}
	others, ok := b.TryAcquire(ctx, n-1)
	first.n += others.n
	if !ok {
		first.Release()
	}
	return first, ok
}

// Contended reports whether a connection other than conn waits for ordinary capacity.
func (b *Budget) Contended(conn string) bool {
	if b == nil {
		return false
	}
	b.ordinary.mu.Lock()
	defer b.ordinary.mu.Unlock()
	return slices.ContainsFunc(b.ordinary.waiting, func(h *share) bool { return h.client.Conn != conn })
}

// Grant is an acquired part of a budget. The zero Grant holds nothing. A Grant has one owner: it is not safe for
// concurrent use, and only one copy may be released.
type Grant struct {
	share *share
	n     int64
}

// Release returns the grant to its budget. Further calls do nothing.
func (g *Grant) Release() { g.Shrink(0) }

// Split moves up to n units to a new grant.
func (g *Grant) Split(n int64) Grant {
	n = min(n, g.n)
	g.n -= n
	return Grant{share: g.share, n: n}
}

// Shrink returns all but n units.
func (g *Grant) Shrink(n int64) {
	if n < g.n {
		g.share.pool.release(g.share, g.n-n)
		g.n = n
	}
}

package relay

import (
	"context"
	"slices"

	"github.com/latchkey-db/latchkey/internal/peer"
)

// maxCopies bounds the copies of one call in flight, however often its route changes.
const maxCopies = 4

// call is a numbered call in flight.
type call struct {
	sequence, ticket uint64
	request          []byte
	// ctx ends all copies. It ends when the call has an outcome.
	ctx    context.Context //nolint:containedctx // lives as long as the call
	cancel context.CancelFunc

	// The path's mu protects the fields below.
	copies   int
	answered bool
	answer   []byte
	// err is that of a copy that may have run, or else of any copy.
	err error
}

// Call is peer.Mesh.Call. If the route changes meanwhile, it sends the request again; the peer runs it at most once.
func (n *Network) Call(ctx context.Context, node uint64, request []byte) ([]byte, error) {
	p := n.path(node)
	if p == nil {
		return n.direct.Call(ctx, node, request)
	}
	ticket := p.ticket.Load()
	if ticket == 0 {
		return p.send(ctx, p.route.Load(), request)
	}
	c := &call{ticket: ticket, copies: 1, request: request}
	c.ctx, c.cancel = context.WithCancel(ctx)
	defer c.cancel()
	p.mu.Lock()
	c.sequence = p.next
	p.next++
	p.calls[c.sequence] = c
	way := p.route.Load()
	p.mu.Unlock()

	p.sendCopy(c, way)
	<-c.ctx.Done()

	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.calls, c.sequence)
	switch {
	case c.answered:
		return c.answer, nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	}
	return nil, c.err
}

// sendCopy sends one copy of a call, which c.copies already counts, and records its outcome.
func (p *path) sendCopy(c *call, way *route) {
	answer, err := p.send(c.ctx, way, append(encode(methodNumbered, c.ticket, c.sequence), c.request...))
	// The call has run, but only its first copy can get the response.
	discarded := startsWith(answer, codeLost)
	if discarded {
		err = peer.ErrLost
	} else if startsWith(answer, codeUnsent) {
		p.ticket.CompareAndSwap(c.ticket, 0) // the peer may have restarted
		err = peer.ErrUnsent
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c.copies--
	switch {
	case c.answered:
	case err == nil:
		c.answered, c.answer = true, answer
	case c.err == nil || !unsent(err):
		c.err = err
	}
	if c.answered || c.copies == 0 || discarded && way == p.route.Load() {
		c.cancel()
	}
}

// resendLocked sends the calls in flight on a new route. p.mu must be held.
func (p *path) resendLocked(way *route) {
	for _, c := range p.calls {
		if c.ctx.Err() == nil && c.copies < maxCopies {
			c.copies++
			p.n.wg.Go(func() { p.sendCopy(c, way) })
		}
	}
}

// send sends a request once.
func (p *path) send(ctx context.Context, way *route, request []byte) ([]byte, error) {
	if !way.detour() {
		return p.n.direct.Call(ctx, p.node, request)
	}
	return result(p.n.forward(ctx, p.n.c.Self, p.n.c.Credential(p.node), append(slices.Clone(way.relays), p.node), request))
}

package client

import (
	"cmp"
	"context"
	"errors"
	"runtime/debug"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/fence"
)

// Candidate takes part in an election in the background. It is safe for concurrent use.
type Candidate struct {
	// running ends with the result of Err.
	running context.Context //nolint:containedctx // the candidate's lifetime
	stop    context.CancelCauseFunc
	// done is closed after the last callback has returned and the last term has ended.
	done chan struct{}
	// onChange is nil if the program has passed no callback.
	onChange func(fence.Token)

	// mu protects the remaining fields.
	mu sync.Mutex
	// term is the latest leadership, which may have ended. It is nil before the first.
	term *leadership
	// elected is closed and replaced when a term begins.
	elected chan struct{}
}

type leadership struct {
	held

	grant *Grant
	// block is nil if the candidate has no callback.
	block *block
}

// stop ends the term for the program. The candidate resigns afterwards.
func (l *leadership) stop(cause error) {
	if l.block != nil {
		l.block.stop(cause)
	}
	l.cancel(cause)
}

// Elect returns at once, and campaigns as Lead does until the candidate or the client is closed. A ttl of 0 selects the
// client's TTL. A permanent error ends the candidate: see Err. It is also logged.
//
// onChange, which may be nil, gets the token when a term begins and 0 when it ends, strictly alternating. It runs on a
// separate goroutine and may call StepDown and Close. A panic is recovered and logged.
//
// When it gets 0, onChange should stop the leader's work and wait for it. The candidate resigns or campaigns again only
// after that call has returned. Without onChange, a closed client stays the leader until the candidate's Close.
func (c *Client) Elect(election, value string, ttl time.Duration, onChange func(fence.Token)) *Candidate {
	running, stop := context.WithCancelCause(c.open)
	cand := &Candidate{running: running, stop: stop, done: make(chan struct{}), elected: make(chan struct{})}
	serve := cand.serveUnseen
	if onChange != nil {
		serve = cand.serve
		cand.onChange = func(token fence.Token) { c.callBack("election callback", func() { onChange(token) }) }
	}
	go func() {
		defer close(cand.done)
		defer stop(ErrClosed) // if the callback has ended the goroutine
		err := ErrReleased
		for errors.Is(err, ErrReleased) { // it follows StepDown
			err = c.lead(running, election, value, cmp.Or(ttl, c.ttl), serve)
		}
		stop(err)
		if !errors.Is(cand.Err(), ErrClosed) {
			c.etcd.GetLogger().Sugar().Errorw("the candidate has left the election", "election", election, "error", err)
		}
	}()
	return cand
}

// serve runs a term whose block is its two callbacks.
func (c *Candidate) serve(g *Grant) (err, interrupted error) {
	return g.run(c.running, func(b *block) error {
		if c.publish(&leadership{b.held, g, b}) {
			c.onChange(g.Token())
			<-b.Done()
			c.onChange(0)
		}
		return nil
	})
}

// serveUnseen runs a term without a callback. Nothing shows when its work has stopped, so at the candidate's end, only Close resigns.
func (c *Candidate) serveUnseen(g *Grant) (err, interrupted error) {
	term := &leadership{held: g.joined(c.running).held, grant: g}
	defer term.cancel(nil)
	if c.publish(term) {
		<-term.Done()
		interrupted = context.Cause(term)
		if errors.Is(interrupted, ErrClosed) {
			return nil, interrupted
		}
	}
	_ = g.Release(c.running) // after an error, the lease expires
	return nil, interrupted
}

// publish makes a term the current one. It returns false if the candidate has ended.
func (c *Candidate) publish(term *leadership) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running.Err() != nil {
		return false
	}
	close(c.elected)
	c.term, c.elected = term, make(chan struct{})
	return true
}

// current returns the term in progress, or else a channel that is closed when the next begins.
func (c *Candidate) current() (*leadership, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term == nil || c.running.Err() != nil || c.term.Err() != nil {
		return nil, c.elected
	}
	return c.term, nil
}

// await returns a term in progress, or nil if ctx or the candidate ends first.
func (c *Candidate) await(ctx context.Context) *leadership {
	for {
		term, elected := c.current()
		if term != nil {
			return term
		}
		select {
		case <-elected:
		case <-ctx.Done():
			return nil
		case <-c.running.Done():
			return nil
		}
	}
}

// Token returns the fencing token while the candidate leads, and 0 otherwise. It reads the lease's clock, so it returns 0
// right after a long pause of the process.
func (c *Candidate) Token() fence.Token {
	if term, _ := c.current(); term != nil {
		return term.grant.Token()
	}
	return 0
}

// IsLeader reports whether Token returns a token.
func (c *Candidate) IsLeader() bool { return c.Token() != 0 }

// Wait returns the token as soon as the candidate leads. It fails with Err or the cause of ctx.
func (c *Candidate) Wait(ctx context.Context) (fence.Token, error) {
	if term := c.await(ctx); term != nil {
		return term.grant.Token(), nil
	}
	return 0, cmp.Or(c.Err(), context.Cause(ctx))
}

// StepDown ends the current term, if there is one. In the background, the candidate then waits for its callback, resigns
// and campaigns again at the end of the queue.
func (c *Candidate) StepDown() {
	if term, _ := c.current(); term != nil {
		term.stop(ErrReleased)
	}
}

// Close ends the candidate, waits for the callback, and resigns. It waits up to two seconds for the cluster. If the callback
// has called Close, or does not return within one TTL, the candidate resigns in the background after it has returned.
// Close is idempotent.
func (c *Candidate) Close() {
	c.stop(ErrClosed)
	c.mu.Lock()
	term := c.term
	c.mu.Unlock()
	switch {
	case term == nil:
	case term.block == nil:
		_ = term.grant.Release(c.running) // after an error, the lease expires
	default:
		term.stop(ErrClosed)
		if term.block.runsIn(debug.Stack()) || term.block.await(context.Background()) != nil { // the block logs the delay
			return
		}
	}
	select {
	case <-c.done:
	case <-time.After(closeGrace): // the revocation continues in the background
	}
}

// Done is closed after the candidate has ended and its last callback has returned.
func (c *Candidate) Done() <-chan struct{} { return c.done }

// Err returns nil while the candidate takes part, and then ErrClosed or the permanent error that has ended it.
func (c *Candidate) Err() error { return context.Cause(c.running) }

package client

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/fence"
)

// Candidate takes part in an election in the background. It is safe for concurrent use.
type Candidate struct {
	// running ends with the result of Err.
	running context.Context //nolint:containedctx // the candidate's lifetime
	stop    context.CancelCauseFunc
	// resigned is closed after the last session has been closed, and done after the last callback has returned too.
	resigned, done chan struct{}

	// mu protects the remaining fields.
	mu sync.Mutex
	// term is the latest leadership, which may have ended. It is nil before the first.
	term *leadership
	// elected is closed and replaced when a term begins.
	elected chan struct{}
}

type leadership struct {
	held

	token fence.Token
}

// Elect returns at once, and campaigns as Lead does until the candidate or the client is closed. A ttl of 0 selects the
// client's TTL. A permanent error ends the candidate: see Err. It is also written to the logger of etcd.
//
// onChange, which may be nil, gets the token when a term begins and 0 when it ends, strictly alternating. It runs on a
// separate goroutine and may call StepDown and Close. Nothing waits for it, so it misses a term that begins and ends while
// it blocks. A panic is recovered and logged.
func (c *Client) Elect(election, value string, ttl time.Duration, onChange func(fence.Token)) *Candidate {
	running, stop := context.WithCancelCause(c.open)
	cand := &Candidate{running: running, stop: stop, resigned: make(chan struct{}), done: make(chan struct{}), elected: make(chan struct{})}
	go func() {
		defer close(cand.resigned)
		var err error
		for err == nil { // nil follows StepDown
			err = c.lead(running, election, value, cmp.Or(ttl, c.ttl), cand.serve)
		}
		if stop(err); !errors.Is(cand.Err(), ErrClosed) {
			c.etcd.GetLogger().Sugar().Errorw("the candidate has left the election", "election", election, "error", err)
		}
	}()
	go cand.notify(func(token fence.Token) {
		if onChange != nil {
			c.callBack("election callback", func() { onChange(token) })
		}
	})
	return cand
}

// serve publishes a term and waits for its end.
func (c *Candidate) serve(g *Grant) error {
	ctx, cancel := context.WithCancelCause(g.Context())
	defer cancel(nil)
	c.mu.Lock()
	close(c.elected)
	c.term, c.elected = &leadership{held{ctx, cancel, g.s.life}, g.Token()}, make(chan struct{})
	c.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-c.running.Done():
	}
	return nil
}

func (c *Candidate) notify(onChange func(fence.Token)) {
	defer close(c.done)
	for term := c.await(c.running); term != nil; term = c.await(c.running) {
		onChange(term.token)
		<-term.Done()
		onChange(0)
	}
	<-c.resigned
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
		return term.token
	}
	return 0
}

// IsLeader reports whether Token returns a token.
func (c *Candidate) IsLeader() bool { return c.Token() != 0 }

// Wait returns the token as soon as the candidate leads. It fails with Err or the cause of ctx.
func (c *Candidate) Wait(ctx context.Context) (fence.Token, error) {
	if term := c.await(ctx); term != nil {
		return term.token, nil
	}
	return 0, cmp.Or(c.Err(), context.Cause(ctx))
}

// StepDown ends the current term, if there is one. In the background, the candidate then resigns and campaigns again at
// the end of the queue.
func (c *Candidate) StepDown() {
	if term, _ := c.current(); term != nil {
		term.cancel(ErrReleased)
	}
}

// Close ends the candidate and resigns. It waits for the cluster for up to two seconds, and not for the callback. It is
// idempotent.
func (c *Candidate) Close() {
	c.stop(ErrClosed)
	select {
	case <-c.resigned:
	case <-time.After(closeGrace): // the revocation continues in the background
	}
}

// Done is closed after the candidate has ended and its last callback has returned.
func (c *Candidate) Done() <-chan struct{} { return c.done }

// Err returns nil while the candidate takes part, and then ErrClosed or the permanent error that has ended it.
func (c *Candidate) Err() error { return context.Cause(c.running) }

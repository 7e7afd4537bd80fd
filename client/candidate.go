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
	onChange       func(fence.Token)
	// notified is closed after both callbacks of the latest reported term have returned. Only serve changes it.
	notified chan struct{}
	// notifier calls onChange.
	notifier goroutine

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
	// stopped is closed when the candidate no longer waits for the term's callbacks.
	stopped chan struct{}
}

// Elect returns at once, and campaigns as Lead does until the candidate or the client is closed. A ttl of 0 selects the
// client's TTL. A permanent error ends the candidate: see Err. It is also written to the logger of etcd.
//
// onChange, which may be nil, gets the token when a term begins and 0 when it ends, strictly alternating. It runs on a
// separate goroutine and may call StepDown and Close. A panic is recovered and logged.
//
// When it gets 0, onChange should stop the leader's work and wait for it. The candidate resigns or campaigns again only
// after that call has returned, or one TTL after the term's end. A callback that blocks for longer can miss a term.
func (c *Client) Elect(election, value string, ttl time.Duration, onChange func(fence.Token)) *Candidate {
	running, stop := context.WithCancelCause(c.open)
	cand := &Candidate{
		running: running, stop: stop,
		resigned: make(chan struct{}), done: make(chan struct{}), notified: make(chan struct{}), elected: make(chan struct{}),
		onChange: func(token fence.Token) {
			if onChange != nil {
				c.callBack("election callback", func() { onChange(token) })
			}
		},
	}
	close(cand.notified)
	go func() {
		var err error
		for err == nil { // nil follows StepDown
			err = c.lead(running, election, value, cmp.Or(ttl, c.ttl), cand.serve)
		}
		if stop(err); !errors.Is(cand.Err(), ErrClosed) {
			c.etcd.GetLogger().Sugar().Errorw("the candidate has left the election", "election", election, "error", err)
		}
		close(cand.resigned)
		<-cand.notified
		close(cand.done)
	}()
	return cand
}

// serve publishes a term, and waits for its end and its callbacks.
func (c *Candidate) serve(g *Grant) error {
	ctx, cancel := context.WithCancelCause(g.Context())
	defer cancel(nil)
	stop := context.AfterFunc(c.running, func() { cancel(ErrClosed) })
	defer stop()
	term := &leadership{held{ctx, cancel, g.s.life}, g.Token(), make(chan struct{})}
	defer close(term.stopped)
	if !c.publish(term) {
		return nil
	}
	if c.awaitIdle(term) {
		notified := make(chan struct{})
		c.notified = notified
		go func() {
			defer close(notified)
			c.notifier.record()
			g.s.work.Load().runner.record()
			c.onChange(term.token)
			<-term.Done()
			c.onChange(0)
		}()
	}
	<-term.Done()
	g.awaitStop(c.notified)
	return nil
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

// awaitIdle waits for the callbacks of an earlier term. It returns false if they outlast this term.
func (c *Candidate) awaitIdle(term *leadership) bool {
	select {
	case <-c.notified:
		return true // even if the term has just ended, because Token may have revealed it
	default:
	}
	select {
	case <-c.notified:
		return true
	case <-term.Done():
		return false
	}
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

// StepDown ends the current term, if there is one. In the background, the candidate then waits for its callback, resigns
// and campaigns again at the end of the queue.
func (c *Candidate) StepDown() {
	if term, _ := c.current(); term != nil {
		term.cancel(ErrReleased)
	}
}

// Close ends the candidate and resigns. It waits up to one TTL for the callback, and then up to two seconds for the
// cluster. If the callback calls it, that happens in the background. It is idempotent.
func (c *Candidate) Close() {
	c.stop(ErrClosed)
	if c.notifier.isCurrent() {
		return
	}
	c.mu.Lock()
	term := c.term
	c.mu.Unlock()
	if term != nil {
		<-term.stopped
	}
	select {
	case <-c.resigned:
	case <-time.After(closeGrace): // the revocation continues in the background
	}
}

// Done is closed after the candidate has ended and its last callback has returned.
func (c *Candidate) Done() <-chan struct{} { return c.done }

// Err returns nil while the candidate takes part, and then ErrClosed or the permanent error that has ended it.
func (c *Candidate) Err() error { return context.Cause(c.running) }

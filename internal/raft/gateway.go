package raft

import (
	"context"
	"errors"
	"maps"
	"slices"
)

// If another node leads, the gateway (a command's origin) forwards the command with its own ID and the leader's term as
// it knows it. The gateway learns the outcome from its own replica:
//
//   - The ID applies: the result is built locally, as it would be on the leader.
//   - The begin entry of a later term applies first: the command will never apply.
//   - A snapshot replaces the state: the outcome is unknown.
//
// The leader's response matters only if it says that the command will never apply. So a leader crash costs the client a
// pause instead of an error, and a gateway's replica has applied every write that the gateway has acknowledged.

// Forward calls send to pass a command to the remote leader under a new ID and the current term, and returns the
// command's result. Errors are those of Submit. send may block until its context ends.
func (r *Replica) Forward(ctx context.Context, send func(context.Context, CommandID, uint64) error) (any, error) {
	e, err := r.Expect(1)
	if err != nil {
		return nil, err
	}
	// Send in the background: the local replica may have the result before the leader responds.
	sending, cancel := context.WithCancel(r.ctx)
	if err := r.Go(func(context.Context) {
		defer cancel()
		r.Stall("aimed")
		e.Sent(0, send(sending, e.ID(0), e.Term))
	}); err != nil {
		cancel()
		e.Forget()
		return nil, err
	}
	o := e.Await(ctx)[0]
	if ctx.Err() != nil {
		cancel()
	}
	return o.Result, o.Err
}

// Expected tracks the outcomes of commands that this node forwards to a remote leader.
type Expected struct {
	awaited

	// Term is the only term in which the leader may propose the commands.
	Term uint64

	r     *Replica
	first uint64
}

// ID returns the ID of command i.
func (e *Expected) ID(i int) CommandID {
	return CommandID{Gateway: e.r.host.gatewayID, Sequence: e.first + uint64(i)}
}

// Sent records the leader's response to forwarded command i. It fails the command if err means that it will never
// apply. Otherwise the outcome comes from the local replica.
func (e *Expected) Sent(i int, err error) {
	if err != nil && !unknown(err) && e.r.takeExpected(e.ID(i)) != nil {
		e.settle(i, Outcome{Err: err})
	}
}

// Await returns the outcomes. Errors are those of Submit.
func (e *Expected) Await(ctx context.Context) []Outcome {
	outcomes, abandoned := e.await(ctx)
	if abandoned > 0 {
		e.Forget()
	}
	for range abandoned {
		e.r.observer.ProposalFailed()
	}
	return outcomes
}

// Forget stops tracking the commands.
func (e *Expected) Forget() {
	for i := range e.calls {
		e.r.takeExpected(e.ID(i))
	}
}

// unknown reports whether a command's outcome is unknown after err.
func unknown(err error) bool {
	return errors.Is(err, ErrTimeout) || errors.Is(err, ErrStopped) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// Expect allocates IDs for n commands that the caller is about to forward. The caller must call Await or Forget.
func (r *Replica) Expect(n int) (*Expected, error) {
	e := &Expected{r: r, first: r.host.sequence.Add(uint64(n)) - uint64(n) + 1}
	e.init(n)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.closed:
		return nil, ErrStopped
	case r.known.ReplicaID == 0, r.known.ReplicaID == r.replicaID, r.known.Term < r.begun:
		return nil, ErrNotLeader
	}
	if r.expected == nil {
		r.expected = make(map[uint64]*call)
	}
	e.Term = r.known.Term
	for i := range e.calls {
		e.calls[i].Term, r.expected[e.ID(i).Sequence] = e.Term, &e.calls[i]
	}
	return e, nil
}

// takeExpected removes and returns the call that waits for a forwarded command, or nil. The state machine calls it for
// each command of a batch that this replica did not propose.
func (r *Replica) takeExpected(id CommandID) *call {
	if id.Gateway != r.host.gatewayID {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.expected[id.Sequence]
	delete(r.expected, id.Sequence)
	return c
}

// failExpectedBeforeLocked handles the begin entry of term. Commands forwarded in earlier terms can no longer apply, so
// it moves their calls to done with ErrNotApplied. r.mu must be held.
func (r *Replica) failExpectedBeforeLocked(term uint64, done []settlement) []settlement {
	r.begun = max(r.begun, term)
	for sequence, c := range r.expected {
		if c.Term < r.begun {
			delete(r.expected, sequence)
			done = append(done, settlement{c, Outcome{Err: ErrNotApplied}})
		}
	}
	return done
}

// takeExpectedLocked removes and returns the calls of all forwarded commands. r.mu must be held.
func (r *Replica) takeExpectedLocked() []*call {
	calls := slices.Collect(maps.Values(r.expected))
	clear(r.expected)
	return calls
}

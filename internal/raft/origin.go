package raft

import (
	"context"
	"errors"
	"maps"
	"slices"
)

// The origin of a command is the node that holds the client's call. Where another
// node leads, the origin hands the command over under an id of its own, aimed at the
// term that it knows, and learns from its own replica what became of it:
//
//   - the id applies: the result is built here, as it is at the leader;
//   - a begin entry above the term applies from the log, and the id has not: it never
//     will;
//   - the state jumps: nobody knows.
//
// What the leader says is needed only where it certainly will not apply the command.
// So a leader that dies costs the client a pause and not an error, and what a node has
// answered its own replica has applied.

// Forward has the leader on another node, to which send hands it, carry out a command and
// returns what became of it. Errors are those of Submit. send need not return before its
// context ends.
func (r *Replica) Forward(ctx context.Context, send func(context.Context, CommandID, uint64) error) (any, error) {
	e, err := r.Expect(1)
	if err != nil {
		return nil, err
	}
	// The leader's answer may come after the result, and is then not waited for.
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

// Expected is a list of commands that this node hands to the leader on another.
type Expected struct {
	awaited

	// Term is the only one in which the leader may propose them.
	Term uint64

	r     *Replica
	first uint64
}

// ID returns the ID of command i.
func (e *Expected) ID(i int) CommandID {
	return CommandID{Origin: e.r.host.origin, Sequence: e.first + uint64(i)}
}

// Sent takes the leader's response for command i. That decides the outcome only if it says that the command will never apply.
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

// Forget ends the expectation.
func (e *Expected) Forget() {
	for i := range e.calls {
		e.r.takeExpected(e.ID(i))
	}
}

// unknown reports whether an error leaves open whether a command applies.
func unknown(err error) bool {
	return errors.Is(err, ErrTimeout) || errors.Is(err, ErrStopped) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// Expect names n commands that the caller is about to send. The caller must await or forget them.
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

// takeExpected takes the call that expects a command, or returns nil. The state machine calls
// it for each command that it accepts and that nobody here proposed.
func (r *Replica) takeExpected(id CommandID) *call {
	if id.Origin != r.host.origin {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.expected[id.Sequence]
	delete(r.expected, id.Sequence)
	return c
}

// failExpectedBeforeLocked takes the calls whose commands the log has passed: those aimed at
// terms below the one that begins. r.mu must be held.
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

// takeExpectedLocked takes all calls that expect a command. r.mu must be held.
func (r *Replica) takeExpectedLocked() []*call {
	calls := slices.Collect(maps.Values(r.expected))
	clear(r.expected)
	return calls
}

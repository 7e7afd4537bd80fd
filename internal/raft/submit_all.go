package raft

import (
	"context"
	"errors"
	"slices"
)

// SubmitAll queues n commands, which propose returns, and waits for all outcomes. An error is that of propose, or has
// the same meaning as for Submit.
func (r *Replica) SubmitAll(ctx context.Context, n int, propose func(i int) (Proposal, error)) []Outcome {
	if ctx.Err() != nil {
		return slices.Repeat([]Outcome{{Err: context.Cause(ctx)}}, n)
	}
	a, refused := new(awaited), make([]error, n)
	a.init(n)
	for i := range a.calls {
		c := &a.calls[i]
		c.Proposal, refused[i] = propose(i)
		if refused[i] == nil && len(c.Payload) > MaxPayload {
			refused[i] = ErrRequestTooLarge
		}
	}
	// Queue all commands under one lock. Otherwise a deferred one could miss the others' entry, and delay the whole call.
	r.mu.Lock()
	for i := range a.calls {
		if refused[i] == nil {
			refused[i] = r.submitLocked(&a.calls[i])
		}
	}
	r.mu.Unlock()
	for i, err := range refused {
		if err != nil {
			a.settle(i, Outcome{Err: err})
		}
	}
	outcomes, abandoned := a.await(ctx)
	if abandoned == 0 {
		r.Stall("settled")
	}
	for i := range outcomes {
		if o := &outcomes[i]; o.Err != nil && refused[i] == nil && (o.failed() || a.calls[i].abandoned.Load()) {
			r.observer.ProposalFailed()
		}
	}
	return outcomes
}

// failed reports whether an outcome counts as a failed proposal.
func (o *Outcome) failed() bool {
	return errors.Is(o.Err, ErrNotApplied) || errors.Is(o.Err, ErrNotLeader) || errors.Is(o.Err, ErrTimeout)
}

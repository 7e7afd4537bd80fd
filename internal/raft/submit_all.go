package raft

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
)

// SubmitAll queues n commands, which propose returns, and waits for all. A command's error is nil if it has applied,
// whatever its result. Otherwise it is that of propose, or has the same meaning as for Submit.
func (r *Replica) SubmitAll(ctx context.Context, n int, propose func(i int) (Proposal, error)) []error {
	if ctx.Err() != nil || n == 0 {
		return slices.Repeat([]error{context.Cause(ctx)}, n)
	}
	calls, errs, done := make([]call, n), make([]error, n), make(chan struct{})
	var finished atomic.Int64
	finish := func(i int, err error) {
		if errs[i] = err; finished.Add(1) == int64(n) {
			close(done)
		}
	}
	for i := range calls {
		c := &calls[i]
		c.settled = func(o Outcome) {
			if o.failed() {
				r.observer.ProposalFailed()
			}
			if o.Applied {
				o.Err = nil
			}
			finish(i, o.Err)
		}
		var err error
		if c.Proposal, err = propose(i); err == nil && len(c.Payload) > MaxPayload {
			err = ErrRequestTooLarge
		}
		if err == nil {
			err = r.submit(c)
		}
		if err != nil {
			finish(i, err)
		}
	}
	select {
	case <-done:
		r.Stall("settled")
		return errs
	case <-ctx.Done():
		for i := range calls {
			calls[i].abandoned.Store(true)
		}
		return slices.Repeat([]error{context.Cause(ctx)}, n)
	}
}

// failed reports whether an outcome counts as a failed proposal.
func (o *Outcome) failed() bool {
	return errors.Is(o.Err, ErrNotApplied) || errors.Is(o.Err, ErrNotLeader) || errors.Is(o.Err, ErrTimeout)
}

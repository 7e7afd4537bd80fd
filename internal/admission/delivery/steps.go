package delivery

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

const (
	// batchBytes is the size at which a step stops reading. Its last revision can exceed that.
	batchBytes = 1 << 20
	// stepBytes is what a step takes from the events budget before its result is known.
	stepBytes = copies * 2 * batchBytes
	// largeBytes is the size above which only a few steps may read on at once. Steps that yield would otherwise all grow together.
	largeBytes = stepBytes
)

// Schedule runs a step after the stream's earlier ones, when it is the client's turn. See mvcc.Pacer.
func (s *Stream) Schedule(step func(small bool) (bytes int, ok bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.steps = append(s.steps, step)
	if !s.running {
		s.running = s.life.Go(s.runSteps)
	}
}

// Yield gives the running step's turn to the waiting steps, and waits for the next one. See mvcc.Pacer.
func (s *Stream) Yield(bytes int, wanted func() bool) bool {
	s.turn.Release()
	if bytes > largeBytes && !s.isLarge {
		s.large, s.isLarge = s.awaitLarge(wanted)
		if !s.isLarge {
			return false
		}
	}
	return s.takeTurn()
}

// awaitLarge waits for the budget of large revisions, while the stream lasts and the revision is wanted.
func (s *Stream) awaitLarge(wanted func() bool) (_ budget.Grant, ok bool) {
	wait := s.await(s.node.large.Acquire, 1)
	defer wait.abandon()
	for wanted() {
		select {
		case <-s.recheck:
		case grant, ok := <-wait.granted:
			return grant, ok
		}
	}
	return budget.Grant{}, false
}

// takeTurn waits for the history budget. It returns false if the stream has ended.
func (s *Stream) takeTurn() bool {
	var err error
	s.turn, err = s.node.history.Acquire(s.life.Context(), 1)
	return err == nil
}

// endTurn releases the grants of a step that has returned.
func (s *Stream) endTurn() {
	s.turn.Release()
	s.large.Release()
	s.isLarge = false
}

// Recheck retries the step that waits for memory, if there is one, as a small step. It also wakes a step that waits in Yield.
func (s *Stream) Recheck() {
	select {
	case s.recheck <- struct{}{}:
	default:
	}
}

// Taken says that the last step's batches have left the queues. The next step starts after they have been sent.
func (s *Stream) Taken() { s.taken.Store(true) }

func (s *Stream) runSteps(ctx context.Context) {
	for step := s.nextStep(); step != nil; step = s.nextStep() {
		var grant budget.Grant
		if bytes, reserved := s.runStep(step, &grant); bytes > 0 {
			grant.Shrink(copies * int64(bytes))
			s.setReserved(reserved)
			select {
			case <-s.settled:
			case <-ctx.Done():
			}
			s.setReserved(false)
		}
		grant.Release()
	}
}

// nextStep returns the next step, or nil if the caller must end.
func (s *Stream) nextStep() (step func(bool) (int, bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = len(s.steps) > 0 && s.life.Context().Err() == nil
	if s.running {
		step, s.steps[0], s.steps = s.steps[0], nil, s.steps[1:]
	}
	return step
}

// runStep runs a step and returns the size of its batches, and whether grant covers them. If memory is short it tries
// a small step first, and waits for the budget only if the next revision is large.
func (s *Stream) runStep(step func(bool) (int, bool), grant *budget.Grant) (bytes int, reserved bool) {
	var wait budgetWait
	defer wait.abandon()
	for s.takeTurn() {
		if !reserved && !s.feed && s.Admit(batchBytes) {
			*grant, reserved = s.node.events.TryAcquire(s.life.Context(), stepBytes)
		}
		bytes, ok := step(!reserved && !s.feed)
		s.endTurn()
		if ok || s.life.Context().Err() != nil {
			return bytes, reserved
		}
		if wait.granted == nil {
			wait = s.await(s.node.acquire, stepBytes)
		}
		select {
		case <-s.recheck: // the wait keeps its position in the budget's queue
		case *grant, reserved = <-wait.granted:
			if !reserved {
				return 0, false
			}
		}
	}
	return 0, false
}

// budgetWait is a step's request to a budget. granted is closed after the grant, or after a cancellation.
type budgetWait struct {
	granted chan budget.Grant
	cancel  context.CancelFunc
}

func (s *Stream) await(acquire func(context.Context, int64) (budget.Grant, error), n int64) budgetWait {
	ctx, cancel := context.WithCancel(s.life.Context())
	granted := make(chan budget.Grant, 1)
	go func() {
		defer close(granted)
		if grant, err := acquire(ctx, n); err == nil {
			granted <- grant
		}
	}()
	return budgetWait{granted, cancel}
}

// abandon ends the request, if there is one, and releases a grant that was not received.
func (w *budgetWait) abandon() {
	if w.granted != nil {
		w.cancel()
		grant := <-w.granted
		grant.Release()
	}
}

func (s *Stream) setReserved(reserved bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reserved = reserved
	if reserved && s.interrupt != nil {
		s.interrupt()
	}
}

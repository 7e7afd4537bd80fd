// Package share coalesces concurrent requests. Each caller gets the result of an attempt that
// started after its own call.
package share

import (
	"context"
	"sync"
)

// maxAttempts bounds a share's concurrent attempts. With a second one, callers that arrive while the first is in flight
// need not wait for it to finish.
const maxAttempts = 2

// Share coalesces the requests of callers. Each gets the response to a request that covers its own, from an attempt that
// started after its call. The fields must be set before the first call.
type Share[Q, A any] struct {
	// Join returns a request whose response serves both arguments.
	Join func(Q, Q) Q
	// Ask makes an attempt. ctx does not belong to any caller.
	Ask func(ctx context.Context, q Q) (A, error)
	// Go runs fn in a goroutine with the context for attempts, or returns an error if it cannot.
	Go func(fn func(ctx context.Context)) error

	mu sync.Mutex
	// running counts the attempts in flight. next is the attempt that callers join until it starts. mu protects both.
	running int
	next    *attempt[Q, A]
}

// Same is the Join function for identical requests.
func Same[Q any](_, q Q) Q { return q }

// attempt is one attempt and its result.
type attempt[Q, A any] struct {
	request Q
	done    chan struct{}
	// response and err are valid once done is closed.
	response A
	err      error
}

// Get joins the next attempt. Errors are those of Ask and Go, and the cause of ctx's end.
func (s *Share[Q, A]) Get(ctx context.Context, q Q) (a A, err error) {
	if ctx.Err() != nil {
		return a, context.Cause(ctx)
	}
	mine, err := s.enter(q)
	if err != nil {
		return a, err
	}
	select {
	case <-mine.done:
		return mine.response, mine.err
	case <-ctx.Done():
		return a, context.Cause(ctx)
	}
}

// enter adds a request to the next attempt, and starts that unless maxAttempts are in flight.
func (s *Share[Q, A]) enter(q Q) (mine *attempt[Q, A], err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = &attempt[Q, A]{request: q, done: make(chan struct{})}
	} else {
		s.next.request = s.Join(s.next.request, q)
	}
	mine = s.next
	if s.running < maxAttempts {
		if err := s.Go(s.run); err != nil {
			return nil, err
		}
		s.running++
	}
	return mine, nil
}

// run makes attempts until nobody waits.
func (s *Share[Q, A]) run(ctx context.Context) {
	for {
		s.mu.Lock()
		current := s.next
		if current == nil {
			s.running--
			s.mu.Unlock()
			return
		}
		s.next = nil
		s.mu.Unlock()
		current.response, current.err = s.Ask(ctx, current.request)
		close(current.done)
	}
}

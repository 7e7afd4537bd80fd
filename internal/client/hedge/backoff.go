package hedge

import (
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	firstBackoff = 100 * time.Millisecond
	// maxBackoff, with its jitter, stays below the five seconds for which a server keeps a waiter's position.
	maxBackoff = 2 * time.Second
	// maxRetryDelay bounds the delay that a server can ask for.
	maxRetryDelay = 30 * time.Second
	// The pause between two probes doubles from firstProbePause to maxProbePause.
	firstProbePause, maxProbePause = 2 * time.Second, 8 * time.Second
)

// RetryPause advances the backoff of one request after a failed attempt, and returns the pause with its jitter. The pause
// grows further while the errors are Overloaded, and is at least the delay that the server asks for. RetryPause sets
// the bounds of b, so the caller can start with the zero value.
func RetryPause(b *timing.Backoff, err error) time.Duration {
	if !Overloaded(err) {
		b.First, b.Max = firstBackoff, maxBackoff/2
		return Jitter(b.Next())
	}
	b.First, b.Max = firstBackoff, maxBackoff
	least := max(b.Next(), min(retryDelay(err), maxRetryDelay))
	return least + rand.N(least/2)
}

// retryDelay returns the delay in an error's RetryInfo, or 0.
func retryDelay(err error) time.Duration {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.RetryInfo); ok {
			return info.GetRetryDelay().AsDuration()
		}
	}
	return 0
}

// Schedule is the backoff of probes or dials that all calls of a client share. It is safe for concurrent use, and the zero
// value allows one at once.
type Schedule struct {
	mu         sync.Mutex
	last, next time.Time
	backoff    timing.Backoff
}

// Take reports whether a probe may start now, and then counts it.
func (s *Schedule) Take() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Before(s.next) {
		return false
	}
	if now.Sub(s.last) > memory {
		s.backoff = timing.Backoff{First: firstProbePause, Max: maxProbePause}
	}
	s.last, s.next = now, now.Add(Jitter(s.backoff.Next()))
	return true
}

// Wait returns the time until Take succeeds.
func (s *Schedule) Wait() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(time.Until(s.next), 0)
}

// Futile records that a call has responded after took, so that its probe was wasted. The cluster is probably slow.
func (s *Schedule) Futile(took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if next := time.Now().Add(min(2*took, maxProbePause)); next.After(s.next) {
		s.next = next
	}
}

// Reset ends the backoff.
func (s *Schedule) Reset() { s.restart(firstProbePause) }

// hurry is Reset for probes that a balancer may send to a node that is known to be bad.
func (s *Schedule) hurry() { s.restart(Delay) }

func (s *Schedule) restart(pause time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last, s.next, s.backoff = time.Now(), time.Time{}, timing.Backoff{First: pause, Max: maxProbePause}
}

// Dials is the Schedule of a client's new connections. With TLS, one costs as much as dozens of calls, and it helps only
// if the open connections are dead.
type Dials struct {
	Schedule

	// The Schedule's mu protects heard.
	heard time.Time
}

// Heard records that an open connection works, which rules a dial out for a while.
func (d *Dials) Heard(now time.Time, while time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.heard = now
	if now.Add(while).After(d.next) {
		d.next = now.Add(while)
	}
}

// Silence returns the time since Heard.
func (d *Dials) Silence() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.heard)
}

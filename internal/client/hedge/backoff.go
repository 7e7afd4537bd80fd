package hedge

import (
	"math/rand/v2"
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
)

// Backoff spaces the retries of one request. The zero value is ready to use.
type Backoff struct{ pause time.Duration }

// After returns the pause after a failed attempt. It doubles while the errors are Overloaded, and is at least
// the delay that the server asks for. Any other error resets it and gets about Delay.
func (b *Backoff) After(err error) time.Duration {
	if !Overloaded(err) {
		b.pause = 0
		return Jitter(Delay)
	}
	b.pause = timing.Backoff(b.pause, firstBackoff, maxBackoff)
	least := max(b.pause, min(retryDelay(err), maxRetryDelay))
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

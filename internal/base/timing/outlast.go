package timing

import (
	"context"
	"time"
)

// Outlast returns a context that ends d after ctx, or when done is called.
func Outlast(ctx context.Context, d time.Duration) (_ context.Context, done func()) {
	detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		Sleep(detached, d) // a timer would keep the values of ctx in memory after done
		cancel()
	})
	return detached, func() {
		stop()
		cancel()
	}
}

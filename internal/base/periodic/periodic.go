// Package periodic runs a function at a fixed interval.
package periodic

import (
	"context"
	"time"
)

// Run calls fn after each interval until ctx ends. Calls never overlap.
func Run(ctx context.Context, interval time.Duration, fn func()) {
	t := time.NewTicker(interval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			fn()
		}
	}
}

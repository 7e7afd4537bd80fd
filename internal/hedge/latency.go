package hedge

import (
	"sync/atomic"
	"time"
)

// maxPatience bounds Patience.
const maxPatience = 8 * time.Second

// Latency is a moving average of a client's response times. A Budget does not restrain many clients with one request
// each. If they hedged after a fixed delay, their hedges would keep a cluster overloaded after a brief stall.
//
// It is safe for concurrent use. A nil Latency is always zero.
type Latency struct{ average atomic.Int64 }

// Observe records a response to an attempt. A frozen node or an unavailable shard sends none, and so delays no hedge.
func (l *Latency) Observe(began time.Time) {
	if l != nil {
		// Losing a concurrent update does no harm.
		l.average.Store(int64(l.Average()+min(time.Since(began), maxPatience/2)) / 2)
	}
}

// Average returns the recent response time.
func (l *Latency) Average() time.Duration {
	if l == nil {
		return 0
	}
	return time.Duration(l.average.Load())
}

// Patience returns how long an attempt may take before a hedge is worthwhile. It is at least Delay.
func (l *Latency) Patience() time.Duration { return min(max(4*l.Average(), Delay), maxPatience) }

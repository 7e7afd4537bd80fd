package api

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A renewal is slow if it takes minSlowRenewal, and slowFactor times as long as the fastest recent one. So
	// high-latency links are not congestion.
	minSlowRenewal, slowFactor = 100 * time.Millisecond, 4
	// baselineWindow is the period in which the fastest renewal is tracked. The last two periods give the baseline.
	baselineWindow = time.Minute
	// congestedExcess is by how many the slow renewals must outnumber the others.
	congestedExcess = 32
	// congestionHold is how long congestion lasts after a slow renewal.
	congestionHold = time.Second
)

// congestion detects that a node completes many renewals, but slowly. A partitioned node completes none. It must not
// count as congested, because clients take a refusal as a sign that the node works.
type congestion struct {
	// until is the end of the congestion, or nil.
	until atomic.Pointer[time.Time]

	// mu protects the remaining fields.
	mu sync.Mutex
	// fastest is the least latency since windowStart, and previous that of the window before.
	fastest, previous time.Duration
	windowStart       time.Time
	excess            int
	lastSlow          time.Time
}

// observe records a successful renewal.
func (c *congestion) observe(took time.Duration) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.windowStart) > baselineWindow {
		if c.windowStart.IsZero() {
			c.fastest = took
		}
		c.previous, c.fastest, c.windowStart = c.fastest, took, now
	}
	c.fastest = min(c.fastest, took)
	if took < max(minSlowRenewal, slowFactor*min(c.fastest, c.previous)) {
		c.excess = max(c.excess-1, 0)
		return
	}
	if now.Sub(c.lastSlow) > congestionHold {
		c.excess = 0
	}
	if c.excess, c.lastSlow = min(c.excess+1, 2*congestedExcess), now; c.excess >= congestedExcess {
		c.until.Store(new(now.Add(congestionHold)))
	}
}

func (c *congestion) active() bool {
	until := c.until.Load()
	return until != nil && time.Until(*until) > 0
}

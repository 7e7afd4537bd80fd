package api

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A renewal is slow if it takes at least minSlowRenewal and at least slowFactor times as long as the fastest
	// recent renewal. The second condition keeps a high-latency link from counting as congestion.
	minSlowRenewal, slowFactor = 100 * time.Millisecond, 4
	// The baseline latency is that of the fastest renewal in the current and the previous baselineWindow.
	baselineWindow = time.Minute
	// A node is congested once recent slow renewals outnumber fast ones by congestedExcess.
	congestedExcess = 32
	// congestionHold is how long congestion lasts after a slow renewal.
	congestionHold = time.Second
)

// congestion detects overload from the latency of successful renewals. It ignores failed ones, so that a partitioned node
// does not count as congested: that node would refuse surplus calls, and clients take a refusal as a sign of a working node.
type congestion struct {
	// until is the end of the congestion, or nil.
	until atomic.Pointer[time.Time]

	// mu protects the remaining fields.
	mu sync.Mutex
	// fastest and previous are the lowest renewal latencies in the current and the previous time window.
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

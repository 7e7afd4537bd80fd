package hedge

import (
	"sync"
	"time"
)

const (
	// Patience is patienceFactor times the latency, up to maxPatience.
	patienceFactor, maxPatience = 4, 8 * time.Second
	// latencyMemory is how long the latency lasts without a response.
	latencyMemory = 15 * time.Second
)

// Latency estimates a client's response time. A Budget does not restrain many clients with one request
// each. If they hedged after a fixed delay, their hedges would keep a cluster overloaded after a brief stall.
//
// It is safe for concurrent use. A nil Latency is always zero.
type Latency struct {
	mu               sync.Mutex
	recent           time.Duration
	observed, raised time.Time
}

// Observe records a response to an attempt. A frozen node or an unavailable shard sends none, and so delays no hedge.
//
// One stall is no overload, and must not delay the next failover for long. So the latency rises only to the current
// Patience, and only once for attempts that were in flight together.
func (l *Latency) Observe(began time.Time) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if began.Sub(l.observed) > latencyMemory {
		l.recent = 0
	}
	l.observed = now
	if took := now.Sub(began); took <= l.recent {
		l.recent = max(took, l.recent/2)
	} else if !began.Before(l.raised) {
		l.recent, l.raised = min(took, patienceFor(l.recent), maxPatience/patienceFactor), now
	}
}

// Recent returns the estimate.
func (l *Latency) Recent() time.Duration {
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.observed) > latencyMemory {
		return 0
	}
	return l.recent
}

// Patience returns how long an attempt may take before a hedge is worthwhile. It is at least Delay.
func (l *Latency) Patience() time.Duration { return patienceFor(l.Recent()) }

func patienceFor(latency time.Duration) time.Duration { return max(patienceFactor*latency, Delay) }

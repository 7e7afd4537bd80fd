package client

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"
)

// These bound the spare connections to one endpoint that are being dialled or probed.
const (
	// maxDials applies to an etcd client. A further dial cancels the oldest.
	maxDials = 16
	// maxProcessDials applies to the process. A slow cluster stalls all its etcd clients at once, and thousands of
	// dials would take the CPU time and descriptors that renewals need.
	maxProcessDials = 64
)

// dials are an etcd client's recent dials of one endpoint. The mu of its connections protects them.
type dials struct {
	attempts           []dialAttempt
	started, connected time.Time
}

type dialAttempt struct {
	began  time.Time
	err    func() error
	cancel context.CancelFunc
}

// start calls try in the background, at most once per redialSpacing. It does nothing if the process has too many
// dials and this one is not urgent.
func (d *dials) start(ctx context.Context, endpoint string, urgent bool, try func(context.Context)) {
	if time.Since(d.started) < redialSpacing {
		return
	}
	limit := maxProcessDials
	if urgent {
		limit = math.MaxInt
	}
	d.attempts = slices.DeleteFunc(d.attempts, func(a dialAttempt) bool { return a.err() != nil })
	if len(d.attempts) == maxDials || !processDials.add(endpoint, limit) {
		// Dials from before the end of an outage may never connect, so they must not block new ones.
		if len(d.attempts) == 0 || len(d.attempts) < maxDials && time.Since(d.attempts[0].began) < redialPause {
			return
		}
		d.attempts[0].cancel()
		processDials.add(endpoint, math.MaxInt)
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	d.started = time.Now()
	d.attempts = append(d.attempts, dialAttempt{d.started, ctx.Err, cancel})
	go func() {
		try(ctx)
		cancel()
		processDials.end(endpoint)
	}()
}

// cancel ends the dials in flight.
func (d *dials) cancel() {
	for _, a := range d.attempts {
		a.cancel()
	}
}

var processDials = dialCounts{byEndpoint: make(map[string]int)}

// dialCounts counts dials in flight.
type dialCounts struct {
	mu         sync.Mutex
	byEndpoint map[string]int
}

// add counts a dial, or returns false at the limit.
func (d *dialCounts) add(endpoint string, limit int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byEndpoint[endpoint] >= limit {
		return false
	}
	d.byEndpoint[endpoint]++
	return true
}

func (d *dialCounts) end(endpoint string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byEndpoint[endpoint]--; d.byEndpoint[endpoint] == 0 {
		delete(d.byEndpoint, endpoint)
	}
}

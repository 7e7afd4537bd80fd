// Package onecluster keeps a client from using endpoints of several clusters, each of which could grant the same lock.
// See docs/design/cluster-check.md.
package onecluster

import (
	"context"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/internal/format/clusterid"
)

const (
	// stragglerTime is how much longer than two of its own requests a caller waits for a survey.
	stragglerTime = 250 * time.Millisecond
	// The pause between two surveys of a conflict doubles from minConflictPause to maxConflictPause.
	minConflictPause, maxConflictPause = 250 * time.Millisecond, 30 * time.Second
	// The pause between two surveys for an address that has never responded doubles from minSilencePause to maxSilencePause.
	minSilencePause, maxSilencePause = time.Minute, time.Hour
)

// Check tracks the clusters of one client's endpoints. It is safe for concurrent use.
type Check struct {
	alive   context.Context //nolint:containedctx // the lifetime of the surveys
	network Network

	// mu protects the remaining fields.
	mu      sync.Mutex
	records records
	// trusted is the last cluster that was the only one in the records, or "".
	trusted string
	// surveyed is the argument of Surveyed, or "".
	surveyed string
	// running is the survey in flight, or nil.
	running *survey
	// checked is set once a caller has had a result.
	checked bool
	// incomplete is set if an address has never responded.
	incomplete bool
	// A conflict starts no survey before nextForConflict, and an incomplete result none before nextForSilence.
	nextForConflict, nextForSilence time.Time
	conflictPause, silencePause     timing.Backoff
}

// New returns a check whose surveys end with alive.
func New(alive context.Context, network Network) *Check {
	return &Check{
		alive: alive, network: network,
		conflictPause: timing.Backoff{First: minConflictPause, Max: maxConflictPause},
		silencePause:  timing.Backoff{First: minSilencePause, Max: maxSilencePause},
	}
}

// Surveyed records that the caller has asked the endpoints itself, and has found only the given cluster.
func (c *Check) Surveyed(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.surveyed = id
}

// Admit returns nil if the client may use a new session, and a *ConflictError if its endpoints belong to several clusters.
// The session's response has named the cluster id, which may be "", and took the given time.
func (c *Check) Admit(ctx context.Context, id string, took time.Duration) error {
	s := c.begin(id)
	if s != nil {
		select {
		case <-s.done:
		case <-time.After(stragglerTime + 2*took):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if c.awaitsReplacement() {
			select {
			case <-s.done:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checked = true
	return c.evaluateLocked()
}

// begin records a session's cluster, and returns the survey that its caller must wait for, or nil.
func (c *Check) begin(id string) *survey {
	c.mu.Lock()
	defer c.mu.Unlock()
	known := c.records.conflicting()
	if id != "" {
		c.records.confirm(id)
	}
	switch conflict := c.records.conflicting(); {
	case known && c.running == nil && time.Now().Before(c.nextForConflict):
		return nil
	case !conflict && id != "" && id == c.surveyed:
		return nil
	case conflict, !c.checked, id != "" && id != c.trusted:
		return c.startLocked(id)
	case c.incomplete && time.Now().After(c.nextForSilence):
		c.startLocked("")
	}
	return nil
}

func (c *Check) awaitsReplacement() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.records.onlyDisplacedConflict()
}

// evaluateLocked trusts the only cluster, or returns the conflict.
func (c *Check) evaluateLocked() error {
	if c.records.conflicting() {
		return c.records.conflict()
	}
	if id := c.records.only(); id != "" {
		c.trusted = id
	}
	return nil
}

// Err returns a *ConflictError while the records name several clusters. It then starts a survey if one is due.
func (c *Check) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.records.conflicting() {
		return nil
	}
	c.resurveyLocked()
	return c.records.conflict()
}

// Checked reports whether a request that starts now needs no Admit: Pin confines it to a trusted cluster, or Admit has
// found no conflict.
func (c *Check) Checked() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.trusted != "" || c.checked && !c.records.conflicting()
}

// Pin returns a context whose requests only the trusted cluster serves.
func (c *Check) Pin(ctx context.Context) context.Context {
	c.mu.Lock()
	trusted := c.trusted
	c.mu.Unlock()
	if trusted == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, clusterid.Key, trusted)
}

// Observe starts a survey if err shows that a request has reached another cluster.
func (c *Check) Observe(err error) {
	if err == nil || rpctypes.ErrorDesc(err) != clusterid.Rejection {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resurveyLocked()
}

func (c *Check) resurveyLocked() {
	if !time.Now().Before(c.nextForConflict) {
		c.startLocked("")
	}
}

// startLocked returns the survey in flight, which it starts if necessary. id is the cluster of a new session, or "".
func (c *Check) startLocked(id string) *survey {
	if c.running == nil {
		c.records.beginSurvey()
		if id != "" {
			c.records.confirm(id)
		}
		c.running = &survey{done: make(chan struct{}), network: c.network, session: id, first: !c.checked, record: c.record}
		go func(s *survey) { c.finish(s, s.run(c.alive)) }(c.running)
	}
	return c.running
}

func (c *Check) record(address, id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.records.add(address, id)
}

func (c *Check) finish(s *survey, listed listing) {
	defer close(s.done)
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.running, c.incomplete = nil, c.records.endSurvey(listed, now)
	if c.evaluateLocked() == nil {
		c.conflictPause.Reset()
	}
	c.nextForConflict = now.Add(hedge.Jitter(c.conflictPause.Next()))
	c.nextForSilence = now.Add(hedge.Jitter(c.silencePause.Next()))
}

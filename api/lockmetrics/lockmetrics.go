// Package lockmetrics measures the locks that a node grants.
//
// A hold can end at any node and in many ways: a release, a deleted key, a closed session or an
// expiry. So the granting node remembers each hold, and learns of its end from its own replicas. If it
// has no replica of the lock's shard, it passes the hold to a node that has one.
//
// This package is not a public API.
package lockmetrics

import (
	"hash/maphash"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Outcome is the result of an acquire request.
type Outcome int

// The outcomes, which docs/reference/metrics.md describes.
const (
	Granted Outcome = iota
	Busy
	Timeout
	Deadlock
	Lost
	Canceled
	Rejected
	Failed
)

var outcomeLabels = [...]string{"granted", "busy", "timeout", "deadlock", "lost", "canceled", "rejected", "failed"}

// maxHolds bounds the remembered holds, to about 20 MB. A hold stays remembered if a replica skips
// its end by loading a snapshot.
const maxHolds = 200_000

// Metrics are the latchkey_lock_* metrics of one node. They are safe for concurrent use.
type Metrics struct {
	collectors               []prometheus.Collector
	acquires                 [len(outcomeLabels)]prometheus.Counter
	deadlocks, forceReleases prometheus.Counter
	tenants                  *labeler
	seed                     maphash.Seed

	mu sync.Mutex
	// holds are those that this node granted and has not seen end. Protected by mu.
	holds map[entry]hold
	// partial is nil until Flush is called. Protected by mu.
	partial *partial
}

// entry identifies a queue entry by its lease and the hash of its key.
type entry struct {
	lease int64
	key   uint64
}

type hold struct {
	token int64
	since time.Time
	// series are those of the lock's tenant at the grant.
	series *series
}

// New returns metrics that are not registered yet.
func New() *Metrics {
	m := &Metrics{seed: maphash.MakeSeed(), holds: make(map[entry]hold), tenants: newLabeler()}
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	acquires := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "latchkey_lock_acquires_total", Help: "Completed acquire requests, by outcome.",
	}, []string{"outcome"})
	for o, label := range outcomeLabels {
		m.acquires[o] = acquires.WithLabelValues(label)
	}
	m.deadlocks = counter("latchkey_lock_deadlocks_total", "Acquire requests that were aborted to break a deadlock.")
	m.forceReleases = counter("latchkey_lock_force_releases_total", "Successful force-releases.")
	m.collectors = []prometheus.Collector{acquires, m.tenants, m.deadlocks, m.forceReleases}
	return m
}

// Collectors returns the metrics to register. waiters reports the requests that wait in a queue.
func (m *Metrics) Collectors(waiters func() int) []prometheus.Collector {
	return append([]prometheus.Collector{prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "latchkey_lock_waiters", Help: "Requests that wait at this node for a lock or an election.",
	}, func() float64 { return float64(waiters()) })}, m.collectors...)
}

// Acquire counts a request that has just completed.
func (m *Metrics) Acquire(o Outcome) {
	m.acquires[o].Inc()
	if o == Deadlock {
		m.deadlocks.Inc()
	}
}

// Waited measures a request that began at the given time, and has just been granted the entry with a key.
func (m *Metrics) Waited(key string, began time.Time) {
	m.tenants.of(key).wait().Observe(time.Since(began).Seconds())
}

// Expired counts a holder whose lease has expired, given its key.
func (m *Metrics) Expired(key string) { m.tenants.of(key).expiries.Inc() }

// ForceReleased counts a force-release.
func (m *Metrics) ForceReleased() { m.forceReleases.Inc() }

// Held starts the hold of a queue entry. A retry or a reentrant grant of the same token changes nothing.
func (m *Metrics) Held(lease int64, key string, token int64) {
	e, h := entry{lease, maphash.String(m.seed, key)}, hold{token, time.Now(), m.tenants.of(key).series}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.partial.passOn(lease, key, h) {
		m.startLocked(e, h)
	}
}

// startLocked remembers a hold, unless it is known.
func (m *Metrics) startLocked(e entry, h hold) {
	if old, ok := m.holds[e]; ok {
		if old.token >= h.token {
			return
		}
		// The session has the lock again, and the local replica has yet to apply the release.
		old.measure(h.since)
		delete(m.holds, e)
	}
	if len(m.holds) >= maxHolds {
		for arbitrary := range m.holds {
			delete(m.holds, arbitrary)
			break
		}
	}
	m.holds[e] = h
}

// measure observes a hold that has ended.
func (h hold) measure(ended time.Time) {
	h.series.held().Observe(max(ended.Sub(h.since), 0).Seconds())
}

// KeyDetached is called when a replica at revision rev removes any key from a lease.
func (m *Metrics) KeyDetached(lease int64, key []byte, rev int64) {
	e := entry{lease, maphash.Bytes(m.seed, key)}
	m.mu.Lock()
	defer m.mu.Unlock()
	var token int64
	// A lagging replica may be deleting an earlier entry with the same key.
	if h, ok := m.holds[e]; ok && h.token <= rev {
		token = h.token
		h.measure(time.Now())
		delete(m.holds, e)
	}
	if r := m.partial.room(); r != nil {
		r.ends[e] = append(r.ends[e], end{rev, time.Now(), token})
	}
}

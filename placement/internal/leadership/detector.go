package leadership

import (
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/placement/internal/probation"
	"github.com/latchkey-db/latchkey/router/reports"
)

const (
	// A latency is harmless below a tenth of an election timeout, and always below minSlowLatency.
	minSlowLatency = 50 * time.Millisecond
	// A node becomes slow at slowRatio times the latency of its peers, and recovers below recoveredRatio times.
	slowRatio      = 5
	recoveredRatio = 2
	// suspectElections is for how many election timeouts the latency must be high before a node is slow.
	suspectElections = 2
	// freshElections is for how many election timeouts a sample is valid.
	freshElections = 2
)

// Sample is one round's input for a Detector.
type Sample struct {
	// Latency is 0 if the round has no measurement.
	Latency time.Duration
	// CPUWait is the total scheduling delay of the recent rounds. A latency up to that may be due to CPU starvation alone.
	CPUWait time.Duration
	// Peers has the latencies of the other nodes, and Groups the voters of each quorum that this node is part of.
	// They are needed only while the detector is Comparing.
	Peers  map[uint64]reports.Latency
	Groups [][]uint64
	// Lagging keeps a slow node from recovering.
	Lagging bool
}

// Detector decides whether one latency of this node, that of its disk or its links, is much higher than its peers'.
// It does no I/O, and is safe for concurrent use. See docs/design/slow-disks.md.
type Detector struct {
	election time.Duration
	terms    probation.Terms

	// mu protects the fields below.
	mu sync.Mutex
	// latency is the moving average of the samples, the last of which was taken at sampled.
	latency time.Duration
	sampled time.Time
	// evidence is the time spent at a high latency minus the time spent at a harmless one.
	evidence time.Duration
	// requested is when a peer last needed the latency.
	requested time.Time
	peers     map[uint64]reports.Latency
	// slowLatency is the latency at which the node became slow, or 0 if it is not slow.
	slowLatency time.Duration
	recovery    probation.Probation
}

// NewDetector returns the detector of a healthy node. election is Raft's election timeout.
func NewDetector(election time.Duration) *Detector {
	return &Detector{election: election, terms: probation.Terms{First: 10 * election, Max: 320 * election, Forgive: 640 * election}}
}

func (d *Detector) fresh(at time.Time) bool { return time.Since(at) < freshElections*d.election }

// Latency returns the recent latency and whether it counts as slow.
func (d *Detector) Latency() reports.Latency {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := reports.Latency{Slow: d.slowLatency != 0}
	if d.fresh(d.sampled) {
		l.Recent = d.latency
	}
	return l
}

// Request records that a peer needs this node's latency.
func (d *Detector) Request() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.requested = time.Now()
}

// NeedsSamples reports whether the latency must be measured even if the node is idle.
func (d *Detector) NeedsSamples() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.slowLatency != 0 || d.evidence > 0 || d.fresh(d.requested)
}

// Comparing reports whether the detector needs the latencies of the peers.
func (d *Detector) Comparing() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.slowLatency != 0 || d.evidence >= d.election/2
}

// Observe takes one round's sample, and reports whether the classification has changed.
func (d *Detector) Observe(s Sample) (changed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.peers = s.Peers
	d.recovery.Serve(d.terms, d.election/rounds)
	outrun := func(limit time.Duration) bool {
		return slices.ContainsFunc(s.Groups, func(voters []uint64) bool { return d.quorumLocked(voters, limit) != nil })
	}
	high := s.Latency >= max(d.election/10, minSlowLatency)
	if s.Latency != 0 {
		d.recordLocked(s.Latency, high && s.Latency > s.CPUWait)
	}
	before := d.slowLatency
	switch {
	case d.slowLatency == 0:
		if latency := min(s.Latency, d.latency); high && d.evidence >= suspectElections*d.election && outrun(latency/slowRatio) {
			d.slowLatency = latency
			d.recovery.Fail()
		}
	case !outrun(d.slowLatency / recoveredRatio):
		d.slowLatency = 0 // every quorum needs this node, or one like it
	case high && outrun(s.Latency/recoveredRatio):
		d.recovery.Restart()
	case s.Latency != 0 && !s.Lagging && d.recovery.Over(d.terms):
		d.slowLatency = 0
	}
	return d.slowLatency != before
}

func (d *Detector) recordLocked(sample time.Duration, suspicious bool) {
	// The upper bound makes a detection take three samples, so that one pause of the process is not enough.
	weight := min(time.Since(d.sampled), sample+d.election/rounds, d.election*3/4)
	if !suspicious {
		weight = -weight
	}
	d.evidence = min(max(d.evidence+weight, 0), suspectElections*d.election)
	if !d.fresh(d.sampled) {
		d.latency = sample
	}
	d.latency, d.sampled = (d.latency+sample)/2, time.Now()
}

// FastQuorum returns the fast peers among a shard's voters if this node is slow and they form a quorum, or else nil.
func (d *Detector) FastQuorum(voters []uint64) []uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.quorumLocked(voters, d.slowLatency/recoveredRatio)
}

// quorumLocked returns the peers among voters whose latency is at most limit, or nil if they are no quorum.
func (d *Detector) quorumLocked(voters []uint64, limit time.Duration) (fast []uint64) {
	for _, node := range voters {
		if p := d.peers[node]; !p.Slow && p.Recent != 0 && p.Recent <= limit {
			fast = append(fast, node)
		}
	}
	if len(fast) <= len(voters)/2 {
		return nil
	}
	return fast
}

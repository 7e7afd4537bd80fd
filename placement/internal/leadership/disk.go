package leadership

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// DiskRounds is how often per election timeout Disk.Observe must be called.
	DiskRounds = 8
	// A latency is harmless below a tenth of an election timeout, and always below minSlowLatency.
	minSlowLatency = 50 * time.Millisecond
	// A disk becomes slow at slowRatio times the latency of its peers, and recovers below recoveredRatio times.
	slowRatio      = 5
	recoveredRatio = 2

	// The remaining constants count election timeouts.

	// suspectElections is how long the latency must be high before a disk is slow.
	suspectElections = 2
	// freshElections is how long a sample or a peer's report is valid.
	freshElections = 2
	// A slow disk must be healthy for firstHoldElections. Each relapse doubles that, up to maxHoldElections.
	firstHoldElections = 10
	maxHoldElections   = 320
)

// DiskReport is what a node tells its peers about its disk.
type DiskReport struct {
	// Latency is the recent fsync latency, or 0 if the node has no recent sample.
	Latency time.Duration
	Slow    bool
}

type peerDisk struct {
	DiskReport
	at time.Time
}

// Disk decides whether this node's disk is much slower than those of its peers. It does no I/O, and is safe for
// concurrent use. The same rules judge the latency of its links. See docs/design/slow-disks.md.
type Disk struct {
	election time.Duration

	// mu protects the fields below.
	mu sync.Mutex
	// latency is the moving average of the samples, the last of which was taken at sampled.
	latency time.Duration
	sampled time.Time
	// evidence is the time spent at a high latency minus the time spent at a harmless one.
	evidence time.Duration
	// compared is when a peer last asked for the latency.
	compared time.Time
	peers    map[uint64]peerDisk
	// slowLatency is the latency at which the disk became slow, or 0 if it is not slow.
	slowLatency time.Duration
	// lastBad is the time of the last sample that kept the disk slow. It stays slow for hold after that.
	lastBad time.Time
	hold    time.Duration
}

// NewDisk returns a healthy disk. election is Raft's election timeout.
func NewDisk(election time.Duration) *Disk {
	return &Disk{election: election, peers: make(map[uint64]peerDisk)}
}

func (d *Disk) fresh(at time.Time) bool { return time.Since(at) < freshElections*d.election }

// Report describes the disk. With compare set, Needs asks for samples for a while.
func (d *Disk) Report(compare bool) DiskReport {
	d.mu.Lock()
	defer d.mu.Unlock()
	if compare {
		d.compared = time.Now()
	}
	r := DiskReport{Slow: d.slowLatency != 0}
	if d.fresh(d.sampled) {
		r.Latency = d.latency
	}
	return r
}

// Heard records the report of a peer.
func (d *Disk) Heard(node uint64, r DiskReport) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.peers[node] = peerDisk{r, time.Now()}
}

// Needs reports whether an idle disk must be probed, and whether the peers must be asked for their reports.
func (d *Disk) Needs() (samples, reports bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	reports = d.slowLatency != 0 || d.evidence >= d.election/2
	return reports || d.evidence > 0 || d.fresh(d.compared), reports
}

// Observe takes one round's latency, or 0 if it has no sample. groups has the voters of each local shard. A disk
// does not recover while its replicas are lagging.
func (d *Disk) Observe(sample time.Duration, groups [][]uint64, lagging bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.peers, func(_ uint64, p peerDisk) bool { return !d.fresh(p.at) })
	outrun := func(limit time.Duration) bool {
		return slices.ContainsFunc(groups, func(voters []uint64) bool { return d.quorumLocked(voters, limit) != nil })
	}
	high := sample >= max(d.election/10, minSlowLatency)
	if sample != 0 {
		d.recordLocked(sample, high)
	}
	switch {
	case d.slowLatency == 0:
		if latency := min(sample, d.latency); high && d.evidence >= suspectElections*d.election && outrun(latency/slowRatio) {
			d.becomeSlowLocked(latency)
		}
	case !outrun(d.slowLatency / recoveredRatio):
		d.slowLatency = 0 // every quorum needs this disk, or one like it
	case high && outrun(sample/recoveredRatio):
		d.lastBad = time.Now()
	case sample != 0 && !lagging && time.Since(d.lastBad) >= d.hold:
		d.slowLatency = 0
	}
}

func (d *Disk) recordLocked(sample time.Duration, high bool) {
	// The upper bound makes a verdict take three samples, so that one pause of the process is not enough.
	weight := min(time.Since(d.sampled), sample+d.election/DiskRounds, d.election*3/4)
	if !high {
		weight = -weight
	}
	d.evidence = min(max(d.evidence+weight, 0), suspectElections*d.election)
	if !d.fresh(d.sampled) {
		d.latency = sample
	}
	d.latency, d.sampled = (d.latency+sample)/2, time.Now()
}

func (d *Disk) becomeSlowLocked(latency time.Duration) {
	longest := maxHoldElections * d.election
	if time.Since(d.lastBad) > d.hold+longest {
		d.hold = 0
	}
	d.hold = timing.Backoff(d.hold, firstHoldElections*d.election, longest)
	d.slowLatency, d.lastBad = latency, time.Now()
}

// FastQuorum returns the fast peers among a shard's voters if this disk is slow and they form a quorum, or else nil.
func (d *Disk) FastQuorum(voters []uint64) []uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.quorumLocked(voters, d.slowLatency/recoveredRatio)
}

// quorumLocked returns the peers among voters whose latency is at most limit, or nil if they are no quorum.
func (d *Disk) quorumLocked(voters []uint64, limit time.Duration) (fast []uint64) {
	for _, node := range voters {
		if p := d.peers[node]; !p.Slow && p.Latency != 0 && p.Latency <= limit {
			fast = append(fast, node)
		}
	}
	if len(fast) <= len(voters)/2 {
		return nil
	}
	return fast
}

package reports

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// Interval is the time between two reports of a node.
	Interval = time.Second
	// freshFor is how long a report counts as current.
	freshFor = 5 * Interval
	// keepRetired is how long a board keeps a shard that is gone, for requests that still use an older map.
	keepRetired = time.Minute
	// maxShards bounds the shards of one report: a full map and the targets of one reshard.
	maxShards = 512
	// maxReportBytes bounds an encoded report.
	maxReportBytes = 1 << 20
)

// Shard is the latest report on a data shard. Its slices must not be changed.
type Shard struct {
	ID uint64
	// Node led the shard in Term, and had applied the log up to Applied.
	Node, Term, Applied uint64
	// At is when this node received the report. Resigned says that Node has since reported without the shard.
	At       time.Time
	Resigned bool
	// Rev is the shard's revision, and Compacted its compaction revision or -1.
	Rev, Compacted int64
	// Bytes is the logical size of the keys, their history and the leases.
	Bytes, Keys, Leases int64
	// LiveBytes is Bytes without the history.
	LiveBytes int64
	// Writes and Reads are the leader's operations per second over the last ten seconds.
	Writes, Reads float64
	// Busy is the fraction of that time which the leader spent applying commands.
	Busy float64
	// Latency is the mean of raft.Waits in that time. It is 0 if it is unknown or there were no writes.
	Latency time.Duration
	// Followers are the other replicas in the shard's record, ordered by node.
	Followers []Follower
	// Advice is zero unless the leader samples requests and has a result.
	Advice Advice
}

// Follower is a replica as its leader sees it.
type Follower struct {
	Node uint64
	// Match is the highest log index that the replica has acknowledged in the leader's term.
	Match uint64
	// Responsive says that the replica answers over Raft.
	Responsive bool
}

// Fresh reports whether Node probably still leads the shard.
func (s *Shard) Fresh() bool { return s.Node != 0 && !s.Resigned && s.Recent() }

// Recent reports whether the report is at most a few intervals old.
func (s *Shard) Recent() bool { return time.Since(s.At) < freshFor }

// Healthy reports whether a node is the leader, or has a replica that responds and has caught up.
func (s *Shard) Healthy(node uint64) bool {
	return node == s.Node || slices.ContainsFunc(s.Followers, func(f Follower) bool {
		return f.Node == node && f.Responsive && raft.CaughtUp(f.Match, s.Applied)
	})
}

// Responsive reports whether a node is the leader, or has a replica that responds.
func (s *Shard) Responsive(node uint64) bool {
	return node == s.Node || slices.ContainsFunc(s.Followers, func(f Follower) bool { return f.Node == node && f.Responsive })
}

// Board holds the latest reports that a node has received, its own included. The zero value is empty
// and ready to use. Its methods are safe for concurrent use.
type Board struct {
	// shortage is false if no node is short of space, which spares each write the lock.
	shortage atomic.Bool

	mu sync.RWMutex
	// shards and nodes are by ID. mu protects them.
	shards map[uint64]Shard
	nodes  map[uint64]sender
}

// sender is what a node's latest report says of the node itself.
type sender struct {
	at        time.Time
	cores     int
	cpu       CPU
	condition Condition
}

// Shard returns the report with the highest term on a shard, however old it is.
func (b *Board) Shard(id uint64) (Shard, bool) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	s, ok := b.shards[id]
	return s, ok
}

// Heard returns when the latest report of a node arrived, or the zero time.
func (b *Board) Heard(node uint64) time.Time {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.nodes[node].at
}

// Up reports whether a node has reported recently.
func (b *Board) Up(node uint64) bool { return time.Since(b.Heard(node)) < freshFor }

// Cores returns the number of cores that a node has reported, or 0.
func (b *Board) Cores(node uint64) int {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.nodes[node].cores
}

// The request is an encoded Report, which is the same for all nodes. It guides placement and the quota, but no client's read.
var reportMethod = peercall.Node.Declare(43, "Report", peercall.AnyNode, (*peercall.Wire).Rest, peercall.Nothing)

// ServePeers takes the reports of other nodes.
func (b *Board) ServePeers(t *peercall.Table) {
	t.Serve(reportMethod, func(_ context.Context, report []byte) (peercall.None, error) {
		return peercall.None{}, b.Receive(report)
	})
}

// Receive takes an encoded report from another node.
func (b *Board) Receive(encoded []byte) error {
	if len(encoded) > maxReportBytes {
		return fmt.Errorf("read report: %d bytes exceed the limit of %d", len(encoded), maxReportBytes)
	}
	r := new(Report)
	if err := proto.Unmarshal(encoded, r); err != nil {
		return fmt.Errorf("read report: %w", err)
	}
	if r.GetNode() == 0 || len(r.GetShards()) > maxShards {
		return fmt.Errorf("read report: node %x with %d shards is invalid", r.GetNode(), len(r.GetShards()))
	}
	b.post(r)
	return nil
}

func (b *Board) post(r *Report) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.shards == nil {
		b.shards, b.nodes = make(map[uint64]Shard), make(map[uint64]sender)
	}
	now := time.Now()
	use := CPU{Used: r.GetCpuUsed(), Limit: r.GetCpuLimit()}
	b.nodes[r.GetNode()] = sender{at: now, cores: int(r.GetCores()), cpu: use, condition: conditionOf(r)}
	b.shortage.Store(b.anyShortLocked())
	led := make(map[uint64]bool, len(r.GetShards()))
	for _, s := range r.GetShards() {
		led[s.GetId()] = true
		// A report whose call timed out may arrive after its successor.
		if old := b.shards[s.GetId()]; s.GetTerm() > old.Term || s.GetTerm() == old.Term && s.GetApplied() >= old.Applied {
			b.shards[s.GetId()] = shardOf(r.GetNode(), s, now)
		}
	}
	for id, s := range b.shards {
		if s.Node == r.GetNode() && !led[id] {
			s.Resigned = true
			b.shards[id] = s
		}
	}
}

func shardOf(node uint64, r *ShardReport, at time.Time) Shard {
	s := Shard{
		ID: r.GetId(), Node: node, Term: r.GetTerm(), Applied: r.GetApplied(), At: at, Rev: r.GetRevision(), Compacted: r.GetCompacted(),
		Bytes: r.GetBytes(), Keys: r.GetKeys(), Leases: r.GetLeases(), Writes: r.GetWritesPerSecond(), Reads: r.GetReadsPerSecond(),
		LiveBytes: r.GetLiveBytes(), Busy: r.GetBusy(), Latency: time.Duration(r.GetWriteLatency()),
		Advice: adviceOf(r.GetAdvice()),
	}
	for _, f := range r.GetFollowers() {
		s.Followers = append(s.Followers, Follower{Node: f.GetNode(), Match: f.GetMatch(), Responsive: f.GetResponsive()})
	}
	return s
}

// prune forgets the shards and nodes that are gone for good.
func (b *Board) prune(state *system.State) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, s := range b.shards {
		if _, live := state.Shards[id]; !live && time.Since(s.At) > keepRetired {
			delete(b.shards, id)
		}
	}
	for id := range b.nodes {
		if _, removed := state.Removed[id]; removed {
			delete(b.nodes, id)
		}
	}
}

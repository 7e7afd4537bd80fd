package reports

import (
	"cmp"
	"context"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/cpu"
	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Config describes the node that a Reporter runs on.
type Config struct {
	Self  uint64
	Board *Board
	// State returns the node's latest system state.
	State func() *system.State
	// Replicas returns the node's running replicas by shard ID.
	Replicas func() map[uint64]*shard.Data
	// Condition, if not nil, describes the node.
	Condition func() Condition
	// CPU, if not nil, is cpu.Read.
	CPU func() cpu.Reading
	// Changed, if not nil, requests a report before the next interval.
	Changed <-chan struct{}
	// Mesh reaches the other nodes.
	Mesh peercall.Mesh
	// Advise, if not nil, is called for each report with the shards that the node leads. It returns
	// advice by shard ID.
	Advise func(state *system.State, led map[uint64]*shard.Data) map[uint64]Advice
}

// Reporter posts a node's reports on its own board and sends them to all other nodes.
type Reporter struct {
	c     Config
	meter meter
	// cpu belongs to the goroutine that reports.
	cpu cpuMeter
	// sending holds the nodes with a report in flight, so that a slow node delays no other and builds no queue.
	sending sync.Map
	life    *lifetime.Lifetime
}

// Start starts a reporter.
func Start(c Config) *Reporter {
	r := &Reporter{c: c, life: lifetime.New(context.Background())}
	r.life.Go(func(ctx context.Context) {
		ticker := time.NewTicker(Interval)
		defer ticker.Stop()
		for {
			r.report(ctx)
			select {
			case <-ticker.C:
			case <-c.Changed:
			case <-ctx.Done():
				return
			}
		}
	})
	return r
}

// Close stops the reporter.
func (r *Reporter) Close() { r.life.Stop() }

// Rates returns the writes and reads per second of a local replica over the last ten seconds.
func (r *Reporter) Rates(d *shard.Data) (writes, reads float64) {
	rates := r.meter.rates(d.Replica().ShardID(), readingOf(d))
	return rates.writes, rates.reads
}

func (r *Reporter) report(ctx context.Context) {
	state := r.c.State()
	report := r.collect(state)
	r.c.Board.post(report)
	r.c.Board.prune(state)
	encoded, err := proto.Marshal(report)
	if err != nil {
		return // only an obstacle that is not UTF-8 could cause this
	}
	for node := range state.Nodes {
		if node == r.c.Self {
			continue
		}
		if _, busy := r.sending.LoadOrStore(node, true); busy {
			continue
		}
		r.life.Go(func(context.Context) {
			defer r.sending.Delete(node)
			ctx, cancel := context.WithTimeout(ctx, freshFor/2)
			defer cancel()
			_, _ = reportMethod.Call(ctx, r.c.Mesh, node, encoded) // the next report replaces a lost one
		})
	}
}

// collect describes the shards that this node leads.
func (r *Reporter) collect(state *system.State) *Report {
	running := r.c.Replicas()
	readings, led := make(map[uint64]reading, len(running)), make(map[uint64]*shard.Data)
	for id, d := range running {
		record, live := state.Shards[id]
		// A replica that is catching up replays old writes, which are not load.
		if replica := d.Replica(); replica.Serving() != 0 || replica.Recovered() && replica.ReplicaID() != record.Joining {
			readings[id] = readingOf(d)
		}
		if live && d.Replica().Serving() != 0 {
			led[id] = d
		}
	}
	r.meter.add(readings)
	var advice map[uint64]Advice
	if r.c.Advise != nil {
		advice = r.c.Advise(state, led)
	}
	report := &Report{Node: r.c.Self, Cores: uint32(runtime.GOMAXPROCS(0))} //nolint:gosec // small and positive
	if r.c.Condition != nil {
		r.c.Condition().addTo(report)
	}
	if r.c.CPU != nil {
		use := r.cpu.add(r.c.CPU())
		report.CpuUsed, report.CpuLimit = use.Used, use.Limit
	}
	room := adviceRoom{basic: maxAdviceBytes, cuts: maxAdviceBytes}
	for _, id := range slices.Sorted(maps.Keys(led)) {
		s := describe(led[id], state.Shards[id], r.meter.rates(id, readingOf(led[id])))
		if s.GetTerm() == 0 || len(report.GetShards()) == maxShards {
			continue
		}
		if a, ok := advice[id]; ok {
			s.Advice = room.encode(&a)
		}
		report.Shards = append(report.Shards, s)
	}
	return report
}

func describe(d *shard.Data, record system.ShardRecord, load rates) *ShardReport {
	replica, store := d.Replica(), d.Store()
	view := store.View()
	defer view.Close()
	s := &ShardReport{
		Id: record.ID, Term: replica.Serving(), Applied: replica.Applied(), Revision: store.Rev(), Compacted: store.Compacted(),
		Bytes: store.Size() + d.LeaseSize(), Keys: store.Stats().Keys, Leases: int64(d.LeaseTable().Len()),
		LiveBytes: view.LiveSize() + d.LeaseSize(), WritesPerSecond: load.writes, ReadsPerSecond: load.reads, Busy: load.busy,
		WriteLatency: int64(load.latency),
	}
	for replicaID, node := range record.Replicas {
		if replicaID != replica.ReplicaID() {
			match, responsive := replica.Follows(replicaID)
			s.Followers = append(s.Followers, &FollowerReport{Node: node, Match: match, Responsive: responsive})
		}
	}
	slices.SortFunc(s.Followers, func(a, b *FollowerReport) int { return cmp.Compare(a.GetNode(), b.GetNode()) })
	return s
}

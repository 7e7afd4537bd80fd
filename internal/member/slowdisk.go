package member

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/peer/remote"
	"github.com/latchkey-db/latchkey/internal/placement/leadership"
	"github.com/latchkey-db/latchkey/internal/placement/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// diskWatch measures the member's disk, and routes around it while it is slow. See docs/design/slow-disks.md.
type diskWatch struct {
	*Member
	evacuation leadership.Evacuation
	// measuring holds the peers with a request in flight, and this node during a probe.
	measuring sync.Map
}

// watchDisk runs a diskWatch until ctx ends.
func (m *Member) watchDisk(ctx context.Context) {
	w := &diskWatch{Member: m, evacuation: leadership.Evacuation{Members: m.Roster, Election: m.c.Election}}
	periodic.Run(ctx, m.c.Election/leadership.DiskRounds, func() { w.round(ctx) })
}

// DiskSlow reports whether this node's disk counts as much slower than those of its peers.
func (m *Member) DiskSlow() bool { return m.disk.Report(false).Slow }

func (w *diskWatch) round(ctx context.Context) {
	sample, pending := w.logWrites.Sample(), w.logWrites.Pending()
	if pending > w.c.Election {
		sample = max(sample, pending)
	}
	samples, reports := w.disk.Needs()
	if samples && sample == 0 && pending == 0 {
		w.measure(w.Roster.self, w.SystemHost.ProbeDisk)
	}
	if !reports {
		w.disk.Observe(sample, nil, false)
		return
	}
	groups := w.raftReplicas()
	voters := make([][]uint64, 0, len(groups))
	for id := range groups {
		voters = append(voters, w.Roster.VotersOf(id))
	}
	w.compare(ctx, slices.Concat(voters...))
	was := w.DiskSlow()
	w.disk.Observe(sample, voters, w.Router.Lagging())
	if now := w.disk.Report(false); now.Slow != was {
		w.changed(now)
	}
	w.routeAround(ctx, groups)
}

// raftReplicas returns the local replicas by shard ID, including that of the system shard.
func (m *Member) raftReplicas() map[uint64]*raft.Replica {
	groups := m.Replicas.Groups()
	groups[shardmap.SystemShard] = m.Cluster.Replica()
	return groups
}

// measure runs fn in the background, unless the previous one for the node is still running.
func (w *diskWatch) measure(node uint64, fn func()) {
	if _, running := w.measuring.LoadOrStore(node, true); !running {
		w.background.Go(func() {
			defer w.measuring.Delete(node)
			fn()
		})
	}
}

// compare asks peers for their latencies, without waiting.
func (w *diskWatch) compare(ctx context.Context, nodes []uint64) {
	slices.Sort(nodes)
	for _, node := range slices.Compact(nodes) {
		if node == w.Roster.self {
			continue
		}
		w.measure(node, func() {
			if report, err := w.askDisk(ctx, node, true); err == nil {
				w.disk.Heard(node, report)
			}
		})
	}
}

func (m *Member) askDisk(ctx context.Context, node uint64, compare bool) (leadership.DiskReport, error) {
	ctx, cancel := context.WithTimeout(ctx, m.Cluster.Replica().AnswerTimeout())
	defer cancel()
	latency, slow, err := remote.Disk(ctx, m.Network, node, compare)
	return leadership.DiskReport{Latency: latency, Slow: slow}, err
}

// reportDisk is remote.Server.Disk.
func (m *Member) reportDisk(compare bool) (latency time.Duration, slow bool) {
	report := m.disk.Report(compare)
	return report.Latency, report.Slow
}

// peerSlow is leadership.Config.Slow.
func (m *Member) peerSlow(ctx context.Context, node uint64) bool {
	report, err := m.askDisk(ctx, node, false)
	return err == nil && report.Slow
}

func (w *diskWatch) changed(now leadership.DiskReport) {
	w.succession.SetSlow(now.Slow)
	w.evacuation.Reset()
	latency := slog.Duration("fsync_latency", now.Latency.Round(time.Microsecond))
	if now.Slow {
		w.log.Warn("this node's disk is much slower than its peers'; moving leaders and requests to other nodes", latency)
	} else {
		w.log.Info("no longer routing around this node's disk: it has recovered, or the faster nodes are not a quorum", latency)
	}
}

// routeAround bypasses the replicas of the shards that have a fast quorum, and gives up their leaderships.
func (w *diskWatch) routeAround(ctx context.Context, groups map[uint64]*raft.Replica) {
	var bypassed []uint64
	for id, r := range groups {
		fast := w.disk.FastQuorum(w.Roster.VotersOf(id))
		if fast == nil {
			continue
		}
		if id != shardmap.SystemShard && w.Cluster.State().Places() {
			bypassed = append(bypassed, id)
		}
		from := raft.Leader{ReplicaID: r.ReplicaID(), Term: r.Serving()}
		if node := w.evacuation.Successor(id, r, fast); node != 0 {
			w.background.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, r.AnswerTimeout())
				defer cancel()
				_ = remote.TakeOver(ctx, w.Network, node, id, from) // a later round retries
			})
		}
	}
	w.Replicas.Bypass(bypassed)
}

// takeOver is remote.Server.TakeOver. The term makes a late or duplicate request harmless.
func (m *Member) takeOver(shardID uint64, from raft.Leader) {
	if r := m.raftReplicas()[shardID]; r != nil && r.Leader() == from && !m.unfit() && !m.DiskSlow() {
		r.Campaign(from.ReplicaID)
	}
}

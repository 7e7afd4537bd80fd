package placement

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/peer/remote"
	"github.com/latchkey-db/latchkey/internal/placement/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/leadership"
)

// diskWatch measures the member's disk, and routes around it while it is slow. See docs/design/slow-disks.md.
type diskWatch struct {
	*service
	evacuation leadership.Evacuation
	// measuring holds the peers with a request in flight, and this node during a probe.
	measuring sync.Map
}

// DiskSlow reports whether this node's disk counts as much slower than those of its peers.
func (s *service) DiskSlow() bool { return s.disk.Report(false).Slow }

func (w *diskWatch) round(ctx context.Context) {
	sample, pending := w.c.LogWrites.Sample(), w.c.LogWrites.Pending()
	if pending > w.c.Election {
		sample = max(sample, pending)
	}
	samples, reports := w.disk.Needs()
	if samples && sample == 0 && pending == 0 {
		w.measure(w.c.Self, w.node.SystemHost.ProbeDisk)
	}
	if !reports {
		w.disk.Observe(sample, nil, false)
		return
	}
	groups := w.raftReplicas()
	voters := make([][]uint64, 0, len(groups))
	for id := range groups {
		voters = append(voters, w.c.Roster.VotersOf(id))
	}
	w.compare(ctx, slices.Concat(voters...))
	was := w.DiskSlow()
	w.disk.Observe(sample, voters, w.router.Lagging())
	if now := w.disk.Report(false); now.Slow != was {
		w.changed(now)
	}
	w.routeAround(ctx, groups)
}

// raftReplicas returns the local replicas by shard ID, including that of the system shard.
func (s *service) raftReplicas() map[uint64]*raft.Replica {
	groups := s.replicas.Groups()
	groups[shardmap.SystemShard] = s.node.Cluster.Replica()
	return groups
}

// measure runs fn in the background, unless the previous one for the node is still running.
func (w *diskWatch) measure(node uint64, fn func()) {
	if _, running := w.measuring.LoadOrStore(node, true); !running {
		w.c.Go(func() {
			defer w.measuring.Delete(node)
			fn()
		})
	}
}

// compare asks peers for their latencies, without waiting.
func (w *diskWatch) compare(ctx context.Context, nodes []uint64) {
	slices.Sort(nodes)
	for _, node := range slices.Compact(nodes) {
		if node == w.c.Self {
			continue
		}
		w.measure(node, func() {
			if report, err := w.askDisk(ctx, node, true); err == nil {
				w.disk.Heard(node, report)
			}
		})
	}
}

func (s *service) askDisk(ctx context.Context, node uint64, compare bool) (leadership.DiskReport, error) {
	ctx, cancel := context.WithTimeout(ctx, s.node.Cluster.Replica().AnswerTimeout())
	defer cancel()
	latency, slow, err := remote.Disk(ctx, s.node.Network, node, compare)
	return leadership.DiskReport{Latency: latency, Slow: slow}, err
}

// Disk is remote.Server.Disk.
func (s *service) Disk(compare bool) (latency time.Duration, slow bool) {
	report := s.disk.Report(compare)
	return report.Latency, report.Slow
}

func (s *service) peerDiskSlow(ctx context.Context, node uint64) bool {
	report, err := s.askDisk(ctx, node, false)
	return err == nil && report.Slow
}

func (w *diskWatch) changed(now leadership.DiskReport) {
	w.evacuation.Reset()
	latency := slog.Duration("fsync_latency", now.Latency.Round(time.Microsecond))
	if now.Slow {
		w.c.Log.Warn("this node's disk is much slower than its peers'; moving leaders and requests to other nodes", latency)
	} else {
		w.c.Log.Info("no longer routing around this node's disk: it has recovered, or the faster nodes are not a quorum", latency)
	}
}

// routeAround bypasses the replicas of the shards that have a fast quorum, and gives up their leaderships.
func (w *diskWatch) routeAround(ctx context.Context, groups map[uint64]*raft.Replica) {
	var bypassed []uint64
	for id, r := range groups {
		fast := w.disk.FastQuorum(w.c.Roster.VotersOf(id))
		if fast == nil {
			continue
		}
		if id != shardmap.SystemShard && w.node.Cluster.State().Places() {
			bypassed = append(bypassed, id)
		}
		w.evacuate(ctx, &w.evacuation, r, fast)
	}
	w.replicas.Bypass(bypassed)
}

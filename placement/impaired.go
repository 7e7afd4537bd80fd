package placement

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/peer/remote"
	"github.com/latchkey-db/latchkey/internal/placement/reports"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/leadership"
)

// condition is reports.Config.Condition.
func (s *service) condition() reports.Condition {
	links := s.links.Report(false)
	return reports.Condition{Space: s.space(), LinkLatency: links.Latency, SlowLinks: links.Slow}
}

// impaired reports whether this node should lead only as a last resort. Unlike an unfit node, it still counts for quorums.
func (s *service) impaired() bool { return s.DiskSlow() || s.condition().Impaired() }

// peerImpaired is leadership.Config.Slow.
func (s *service) peerImpaired(ctx context.Context, node uint64) bool {
	return s.c.Board.Condition(node).Impaired() || s.peerDiskSlow(ctx, node)
}

// watchLatencies measures the disk and the links until ctx ends.
func (s *service) watchLatencies(ctx context.Context) {
	evacuation := leadership.Evacuation{Members: s.c.Roster, Election: s.c.Election}
	disk, links := &diskWatch{service: s, evacuation: evacuation}, &linkWatch{service: s, evacuation: evacuation}
	periodic.Run(ctx, s.c.Election/leadership.DiskRounds, func() {
		disk.round(ctx)
		links.round(ctx)
		s.succession.SetSlow(s.impaired())
	})
}

// evacuate asks one of the fast voters to campaign, if this node leads the shard and an attempt is due.
func (s *service) evacuate(ctx context.Context, e *leadership.Evacuation, r *raft.Replica, fast []uint64) {
	from := raft.Leader{ReplicaID: r.ReplicaID(), Term: r.Serving()}
	if node := e.Successor(r.ShardID(), r, fast); node != 0 {
		s.c.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, s.c.Timeout)
			defer cancel()
			_ = remote.TakeOver(ctx, s.node.Network, node, r.ShardID(), from) // a later round retries
		})
	}
}

// TakeOver is remote.Server.TakeOver. The term makes a late or duplicate request harmless.
func (s *service) TakeOver(shardID uint64, from raft.Leader) {
	if r := s.raftReplicas()[shardID]; r != nil && r.Leader() == from && !s.Unfit() && !s.impaired() {
		r.Campaign(from.ReplicaID)
	}
}

package admin

import (
	"cmp"
	"context"
	"slices"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/natural"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/placement/control"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
)

// catchUpElections bounds, in election timeouts, how long a list waits for the current shard map.
const catchUpElections = 3

// catchUp waits until this node's layout includes every reshard that has finished, and reports whether it does.
func (s *Service) catchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, catchUpElections*s.c.Election)
	defer cancel()
	if s.c.Cluster.Sync(ctx) != nil {
		return false
	}
	for epoch := s.c.Cluster.State().Cluster.Epoch; ; {
		layout := s.c.Replicas.Layout()
		if layout.State.Cluster.Epoch >= epoch {
			return true
		}
		select {
		case <-layout.Current.Done():
		case <-ctx.Done():
			return false
		}
	}
}

// listChanged lists the shards after a change. It waits briefly for the first reports on new shards elsewhere.
func (s *Service) listChanged(ctx context.Context) *latchkeyv1.ListShardsResponse {
	ctx, cancel := context.WithTimeout(ctx, 2*reports.Interval)
	defer cancel()
	s.catchUp(ctx)
	for {
		list := s.list()
		if !slices.ContainsFunc(list.GetShards(), func(shard *latchkeyv1.Shard) bool { return shard.GetLeader() == nil }) {
			return list
		}
		if !timing.Sleep(ctx, reports.Interval/10) {
			return list
		}
	}
}

// list describes the shards by which this node routes requests.
func (s *Service) list() *latchkeyv1.ListShardsResponse {
	layout, state := s.c.Replicas.Layout(), s.c.Cluster.State()
	list := new(latchkeyv1.ListShardsResponse)
	for _, r := range layout.State.Map.Ranges() {
		shard := &latchkeyv1.Shard{Id: r.Shard, Start: r.Keys.Start, End: r.Keys.End}
		// The layout's record lacks later membership changes, and the state lacks a shard that was just retired.
		record, ok := state.Shards[r.Shard]
		if !ok {
			record = layout.State.Shards[r.Shard]
		}
		for id, node := range record.Replicas {
			replica := replicaOf(state, node)
			replica.Joining, replica.Leaving = id == record.Joining, id == record.Leaving
			shard.Replicas = append(shard.Replicas, replica)
		}
		slices.SortFunc(shard.Replicas, func(a, b *latchkeyv1.Replica) int {
			return cmp.Or(natural.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetMemberId(), b.GetMemberId()))
		})
		if local := layout.Shards[r.Shard]; local != nil {
			if node, ok := record.Replicas[local.Replica().Leader().ReplicaID]; ok {
				shard.Leader = replicaOf(state, node)
			}
			shard.Keys, shard.Bytes = local.Store().Stats().Keys, local.Store().Size()+local.LeaseSize()
			shard.WritesPerSecond, shard.ReadsPerSecond = s.c.Reporter.Rates(local)
		} else if report, ok := s.c.Board.Shard(r.Shard); ok {
			shard.Keys, shard.Bytes = report.Keys, report.Bytes
			if report.Fresh() {
				shard.Leader, shard.WritesPerSecond, shard.ReadsPerSecond = replicaOf(state, report.Node), report.Writes, report.Reads
			}
		}
		shard.RequestsPerSecond = shard.GetWritesPerSecond() + shard.GetReadsPerSecond()
		list.Shards = append(list.Shards, shard)
	}
	if rec := state.Reshard; rec.Running {
		list.Reshard = reshardOf(control.Progress{
			Sources: rec.Sources, Targets: rec.Targets, CopiedBytes: rec.CopiedBytes, TotalBytes: rec.TotalBytes, Throttled: rec.Throttle != 0,
		})
	}
	return list
}

func replicaOf(state *system.State, node uint64) *latchkeyv1.Replica {
	return &latchkeyv1.Replica{MemberId: node, Name: state.Nodes[node].Name, Learner: state.Nodes[node].Learner}
}

func reshardOf(p control.Progress) *latchkeyv1.Reshard {
	return &latchkeyv1.Reshard{Sources: p.Sources, Targets: p.Targets, CopiedBytes: p.CopiedBytes, TotalBytes: p.TotalBytes, Throttled: p.Throttled}
}

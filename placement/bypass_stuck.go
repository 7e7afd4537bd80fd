package placement

import (
	"log/slog"
	"slices"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/layout"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
)

// maxLag is how long a replica may take to apply an index that its leader has reported.
const maxLag = 2 * reports.Interval

// lag is an index that a leader has reported, and the number of rounds for which the local replica has lacked it.
type lag struct {
	index  uint64
	rounds int
}

// withdrawIfStuck withdraws a replica that cannot keep up with its leader. See docs/design/availability.md.
func (b *bypasser) withdrawIfStuck(state *system.State, r *raft.Replica) {
	id := r.ShardID()
	if b.withdrawals[id] != nil {
		delete(b.lags, id)
		return
	}
	report, _ := b.c.Board.Shard(id)
	l := b.lags[id]
	l.rounds++
	if r.Applied() >= l.index || !report.Fresh() || !b.reaches(report.Node) {
		l = lag{index: report.Applied}
	}
	b.lags[id] = l
	if stuck := r.AwaitsSnapshot() || l.rounds > b.roundsIn(maxLag); stuck && b.delaysRequests(state, r) {
		b.withdrawals[id] = &withdrawal{reason: layout.Behind}
		b.c.Log.Warn("a replica has fallen behind; other nodes serve its requests until it catches up",
			slog.Uint64("shard", id), slog.Bool("needs_snapshot", r.AwaitsSnapshot()))
	}
}

// owes reports whether a replica has yet to catch up after its start, a pause or a snapshot, and updates b.owed.
func (b *bypasser) owes(r *raft.Replica) bool {
	id := r.ShardID()
	report, _ := b.c.Board.Shard(id)
	stopped := b.exhausted() || r.AwaitsSnapshot()
	if _, known := b.owed[id]; report.Fresh() && (stopped || !known) {
		b.owed[id] = report.Applied
	}
	index, known := b.owed[id]
	return stopped || !known || r.Applied() < index
}

// Recovering reports whether a withdrawn replica has yet to catch up after its start, a pause or a snapshot.
// It is false for a replica that only lags, which can happen on all nodes at once.
func (s *Service) Recovering() bool { return s.recovering.Load() }

// delaysRequests reports whether requests wait for a follower, although other nodes could serve them.
func (b *bypasser) delaysRequests(state *system.State, r *raft.Replica) bool {
	l := b.replicas.Layout()
	switch id := r.ShardID(); {
	case b.c.ManualLeaders, l == nil, b.slow[id], r.Leader().ReplicaID == r.ReplicaID():
		return false
	case slices.ContainsFunc(l.Lacking(), func(id uint64) bool { return !b.missedReshard(state, id) }):
		return false // a new member serves nothing until it has its data
	default:
		// Without a replication factor, the node keeps its old shard map until the new shards have their data.
		return l.Shards[id] != nil || !state.Partial()
	}
}

// missedReshard reports whether a local replica without data was created by a split or merge.
func (b *bypasser) missedReshard(state *system.State, shardID uint64) bool {
	return !state.Initial(shardID) && state.Shards[shardID].Born[state.ReplicaOf(shardID, b.c.Self)] != 0
}

package placement

import (
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/leadership"
	"github.com/latchkey-db/latchkey/router/layout"
	"github.com/latchkey-db/latchkey/router/reports"
)

// space returns the level that this node reports. Other nodes do not distinguish an exhausted disk from a full one.
func (s *Service) space() diskspace.Level {
	return min(s.c.Space(), diskspace.Full)
}

// exhausted reports whether the node should pause the replicas that their shards can spare.
func (s *Service) exhausted() bool {
	return s.c.Space() == diskspace.Exhausted
}

// advance takes one round's step for a replica that is withdrawn, or whose disk is exhausted. It decides when the replica
// pauses, resumes and returns. See docs/design/disk-space.md#full-disks.
func (b *bypasser) advance(r *raft.Replica, voters []uint64) {
	id, leader, full := r.ShardID(), r.Leader(), b.exhausted()
	report, _ := b.c.Board.Shard(id)
	spared := func(follows func(node uint64) bool) bool {
		return report.Recent() && leadership.Majority(voters, func(node uint64) bool { return follows(node) && b.hasRoom(node) })
	}
	switch x := b.withdrawals[id]; {
	case leader.ReplicaID == r.ReplicaID():
		delete(b.withdrawals, id)
	case x != nil && x.paused:
		// Resuming is useless in a minority, and would let a burst of entries in when the partition heals.
		x.needed++
		if spared(report.Responsive) || !leadership.Majority(voters, b.reaches) {
			x.needed = 0
		}
		if !full || x.needed > b.patience(&report) {
			*x = withdrawal{reason: layout.Behind}
		}
	case !full || !spared(report.Healthy):
		// A replica that is behind also returns if it is the only one that this node can read.
		servedElsewhere := report.Recent() || slices.ContainsFunc(voters, func(node uint64) bool { return node != b.c.Self && b.reaches(node) })
		if !r.AwaitsSnapshot() && (r.Applied() >= report.Applied || !servedElsewhere) {
			delete(b.withdrawals, id)
		}
	case x == nil || x.leader != leader:
		b.withdrawals[id] = &withdrawal{reason: layout.FullDisk, leader: leader}
	default:
		x.reason = layout.FullDisk
		x.drained++
		x.paused = x.drained >= bypassRounds/2
	}
}

// patience returns for how many rounds a shard must need a paused replica. After a start or a partition, the leader's
// next report may still show that it does not.
func (b *bypasser) patience(report *reports.Shard) int {
	if report.Recent() {
		return bypassRounds / 2
	}
	return bypassRounds + b.roundsIn(reports.Interval)
}

// hasRoom reports whether a peer responds and is not known to be full.
func (b *bypasser) hasRoom(node uint64) bool {
	return node != b.c.Self && b.reaches(node) && b.c.Board.Condition(node).Space != diskspace.Full
}

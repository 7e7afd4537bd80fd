package raft

import "github.com/lni/dragonboat/v4/raftpb"

// Resend makes this leader resume replication to a silent non-voter. It does not wait, and the caller repeats it until
// Follows succeeds. It does nothing for a while after a snapshot transfer to that replica has failed.
//
// Dragonboat sends no heartbeats to non-voters while a ReadIndex is pending, and one that is pending when the last
// other voter is removed never completes. The leader then neither resends lost entries nor learns the non-voters'
// progress. Resend injects a heartbeat response, which makes the leader send the missing entries. That is safe because
// a non-voter counts for no quorum. A replica that lacks nothing gets a no-op entry to acknowledge.
func (r *Replica) Resend(replicaID uint64) {
	term, raftID := r.Serving(), r.raftIDOf(replicaID)
	if term == 0 || r.votes(replicaID) || r.host.transport.SnapshotBacksOff(r.shardID, raftID) {
		return
	}
	if f, ok := r.host.transport.Follower(r.shardID, raftID, term); ok && f.Match >= r.Applied() {
		r.proposeNoop()
	}
	r.host.transport.Inject(raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: r.shardID, To: r.raftID.Load(), From: raftID, Term: term})
}

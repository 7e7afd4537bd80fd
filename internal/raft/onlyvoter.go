package raft

import (
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// onlyVoterPause is the first pause between a sole voter's attempts to campaign. It doubles each time, to limit futile
	// attempts while a long log is being applied.
	onlyVoterPause = 5 * time.Millisecond
	// membershipRead bounds the bytes of a log that are read at a time.
	membershipRead = 1 << 20
)

// leadAlone makes a shard's sole voter campaign at startup without waiting for an election timeout. Raft's timeouts
// still apply if there are other voters, or if startup takes longer than an election timeout.
func (r *Replica) leadAlone() {
	election := r.host.electionTimeout()
	backoff := timing.Backoff{First: onlyVoterPause, Max: election}
	for pause := backoff.Next(); pause < election; pause = backoff.Next() {
		r.mu.Lock()
		led, changed := r.closed || r.known.ReplicaID != 0, r.changed
		r.mu.Unlock()
		if led {
			return
		}
		if r.onlyVoter() {
			// A message without a term is valid in any term. Raft ignores it while committed entries are unapplied.
			r.host.transport.Inject(raftpb.Message{Type: raftpb.TimeoutNow, ShardID: r.shardID, To: r.raftID.Load()})
		}
		r.pause(changed, pause)
	}
}

// onlyVoter reports whether this replica is its group's only voter.
func (r *Replica) onlyVoter() bool { return r.isOnlyVoterIn(r.Voters()) }

// isOnlyVoterIn reports whether this replica is the sole voter of the given membership. It returns false if the log has
// a later membership change, which can happen while the replica replays its log at startup.
func (r *Replica) isOnlyVoterIn(version uint64, voters map[uint64]string) bool {
	_, votes := voters[r.replicaID]
	return votes && len(voters) == 1 && !r.changesMembers(version)
}

// changesMembers reports whether the log has a membership change after index. It returns true if the log is unreadable.
func (r *Replica) changesMembers(index uint64) bool {
	rs, err := r.host.logs.ReadRaftState(r.shardID, r.replicaID, index)
	if err != nil {
		return true
	}
	for at, end := rs.FirstIndex, rs.FirstIndex+rs.EntryCount; at < end; {
		entries, _, err := r.host.logs.IterateEntries(nil, 0, r.shardID, r.replicaID, at, end, membershipRead)
		if err != nil || len(entries) == 0 {
			return true
		}
		for i := range entries {
			if entries[i].Type == raftpb.ConfigChangeEntry {
				return true
			}
		}
		at = entries[len(entries)-1].Index + 1
	}
	return false
}

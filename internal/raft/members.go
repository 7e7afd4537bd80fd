package raft

import (
	"context"
	"errors"
	"fmt"

	"github.com/lni/dragonboat/v4"
)

// Members is a shard's Raft membership. Its maps are keyed by replica ID.
type Members struct {
	// Version identifies this membership. A change that is proposed against an older version is rejected.
	Version uint64
	// Voters and NonVoting (learners) map to the NodeHostIDs of the replicas' hosts.
	Voters, NonVoting map[uint64]string
	// Removed holds the removed replicas, which can never be members again.
	Removed map[uint64]struct{}
	// Demoted holds the replicas that have lost their vote. They receive no entries until AddNonVoting adds them back.
	Demoted map[uint64]bool
}

// ErrStepRefused is returned if a membership change was not made, because its version is outdated or Raft cannot accept
// it now. The caller should read Members again before it retries.
var ErrStepRefused = errors.New("raft: membership change rejected")

// Members reads the membership linearizably. It works on any replica, but needs the shard to have a leader.
func (r *Replica) Members(ctx context.Context) (Members, error) {
	ctx, cancel := r.withAttemptTimeout(ctx)
	defer cancel()
	m, err := r.nh.SyncGetShardMembership(ctx, r.shardID)
	if err != nil {
		return Members{}, fmt.Errorf("get members of shard %d: %w", r.shardID, err)
	}
	for {
		if last := r.members.Load(); last != nil && last.ConfigChangeID >= m.ConfigChangeID || r.members.CompareAndSwap(last, m) {
			return membersOf(m), nil
		}
	}
}

// raftIDOf returns another replica's Raft ID as of the last call of Members.
func (r *Replica) raftIDOf(replicaID uint64) uint64 { return raftIDIn(r.members.Load(), replicaID) }

// Voters returns the membership version and the voters' NodeHostIDs by replica ID, as this replica has applied them. It
// returns no voters after the host is closed.
func (r *Replica) Voters() (version uint64, voters map[uint64]string) {
	version, voters = r.raftVoters()
	return version, byReplica(voters)
}

// raftVoters returns the applied membership's version, and the voters' NodeHostIDs keyed by Raft ID.
func (r *Replica) raftVoters() (version uint64, voters map[uint64]string) {
	info := r.nh.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true})
	if info == nil {
		return 0, nil
	}
	for _, s := range info.ShardInfoList {
		if s.ShardID == r.shardID {
			return s.ConfigChangeIndex, s.Replicas
		}
	}
	return 0, nil
}

// votes reports whether a replica is a voter in the locally applied membership.
func (r *Replica) votes(replicaID uint64) bool {
	_, voters := r.Voters()
	_, ok := voters[replicaID]
	return ok
}

// AddNonVoting adds a replica on host as a non-voter. Like Promote and RemoveMember, it must be called on the leader,
// takes effect only if the membership still has the given version, and returns after the change has applied locally.
// After an error other than ErrStepRefused, the caller must read Members to learn the outcome.
func (r *Replica) AddNonVoting(ctx context.Context, replicaID uint64, host string, version uint64) error {
	return r.changeMembership(ctx, func(ctx context.Context) error {
		return r.nh.SyncRequestAddNonVoting(ctx, r.shardID, r.raftIDOf(replicaID), host, version)
	})
}

// Promote makes a non-voter a voter.
func (r *Replica) Promote(ctx context.Context, replicaID uint64, host string, version uint64) error {
	return r.changeMembership(ctx, func(ctx context.Context) error {
		return r.nh.SyncRequestAddReplica(ctx, r.shardID, r.raftIDOf(replicaID), host, version)
	})
}

// RemoveMember removes a replica permanently. If the replica's demotion is unfinished, the caller must call it twice.
func (r *Replica) RemoveMember(ctx context.Context, replicaID, version uint64) error {
	return r.changeMembership(ctx, func(ctx context.Context) error {
		return r.nh.SyncRequestDeleteReplica(ctx, r.shardID, r.raftIDOf(replicaID), version)
	})
}

// changeMembership proposes one membership change on the leader, and translates dragonboat's errors.
func (r *Replica) changeMembership(ctx context.Context, propose func(context.Context) error) error {
	if r.Serving() == 0 {
		return ErrNotLeader
	}
	ctx, cancel := r.withAttemptTimeout(ctx)
	defer cancel()
	err := propose(ctx)
	switch {
	case errors.Is(err, dragonboat.ErrRejected), errors.Is(err, dragonboat.ErrSystemBusy), errors.Is(err, dragonboat.ErrShardNotReady):
		return fmt.Errorf("%w: shard %d: %w", ErrStepRefused, r.shardID, err)
	case err != nil:
		return fmt.Errorf("change members of shard %d: %w", r.shardID, err)
	}
	return nil
}

// withAttemptTimeout bounds a synchronous dragonboat request. A healthy shard completes a Raft round within that time.
func (r *Replica) withAttemptTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, r.host.attemptTimeout(), ErrTimeout)
}

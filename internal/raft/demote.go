package raft

import (
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/internal/raft/raftid"
)

// Demote performs the next of two steps that demote another voter, which must run with ReplicaConfig.Demotable. The
// first call records the intent in the membership, by marking the voter's next, unused Raft ID as removed. The second
// call removes the current Raft ID. Members then lists the replica as Demoted, and the caller must call AddNonVoting.
func (r *Replica) Demote(ctx context.Context, replicaID, version uint64) error {
	m := r.members.Load()
	if m == nil || m.ConfigChangeID != version {
		return ErrStepRefused
	}
	return r.changeMembership(ctx, func(ctx context.Context) error {
		id := raftIDIn(m, replicaID)
		if _, marked := m.Removed[id+raftid.Generation]; !marked {
			return r.nh.SyncRequestDeleteReplica(ctx, r.shardID, id+raftid.Generation, version)
		}
		r.host.transport.LimitCommit(r.shardID, id, r.Committed())
		err := r.nh.SyncRequestDeleteReplica(ctx, r.shardID, id, version)
		if err != nil {
			r.host.transport.LiftCommitLimit(r.shardID, id) // the replica may still be a voter
		}
		return err
	})
}

// restartAs restarts dragonboat's replica under a later Raft ID. It keeps the current ID if a received snapshot has yet
// to be loaded, because each ID has its own snapshot directory. The caller must retry in that case, and after an error.
func (r *Replica) restartAs(raftID uint64) error {
	r.intake.accept(0)
	if err := r.unload(); err != nil {
		return err
	}
	if l := r.Leader(); l.ReplicaID == r.replicaID {
		r.report(Leader{Term: l.Term})
	}
	// Flush first, so that the result of checkReplica still holds after a power loss.
	if err := r.intake.syncState(); err != nil {
		return err
	}
	loaded, err := r.host.checkReplica(r)
	if err != nil {
		return err
	}
	if !loaded {
		raftID = r.raftID.Load()
	}
	if err := r.load(raftID, nil, loaded); err != nil {
		return err
	}
	return r.dropOldGenerations()
}

// dropOldGenerations deletes the snapshot directories and bootstrap records of the replica's earlier Raft IDs. It
// keeps the record under the original replica ID, because deleting that one would delete the log too.
func (r *Replica) dropOldGenerations() error {
	ids, err := r.storedRaftIDs()
	for _, id := range ids[:len(ids)-1] {
		if err = errors.Join(err, r.host.removeSnapshots(r.shardID, id)); err == nil && id != r.replicaID {
			err = r.host.logs.RemoveNodeData(r.shardID, id)
		}
	}
	return err
}

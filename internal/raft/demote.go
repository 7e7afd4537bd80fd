package raft

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftpb"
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
		if _, marked := m.Removed[id+generation]; !marked {
			return r.nh.SyncRequestDeleteReplica(ctx, r.shardID, id+generation, version)
		}
		limits, to := &r.host.commitLimits, member{r.shardID, replicaID}
		limits.set(to, commitLimit{id, r.Committed()})
		err := r.nh.SyncRequestDeleteReplica(ctx, r.shardID, id, version)
		if err != nil {
			limits.set(to, commitLimit{}) // the replica may still be a voter
		}
		return err
	})
}

// commitLimits caps the commit index sent to a demoted voter, to hide that its removal has committed. Otherwise dragonboat
// would stop the replica. If the leader then failed, voters that still use the old membership could lack a quorum.
type commitLimits struct {
	used atomic.Bool

	mu sync.Mutex
	// by has the highest commit index that each demoted replica may be sent, by shard and replica ID; protected by mu.
	by map[member]commitLimit
}

type commitLimit struct{ raftID, index uint64 }

func (c *commitLimits) set(m member, limit commitLimit) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.by == nil {
		c.by = make(map[member]commitLimit)
	}
	c.by[m] = limit
	c.used.Store(true)
}

// apply lowers the commit indexes of outgoing messages.
func (c *commitLimits) apply(messages []raftpb.Message) {
	if !c.used.Load() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range messages {
		m := &messages[i]
		if limit := c.by[member{m.ShardID, replicaOf(m.To)}]; limit.raftID == m.To {
			m.Commit = min(m.Commit, limit.index)
		}
	}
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

package transport

import (
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/raft/raftid"
)

// commitLimits caps the commit index sent to a demoted voter, to hide that its removal has committed. Otherwise dragonboat
// would stop the replica. If the leader then failed, voters that still use the old membership could lack a quorum.
type commitLimits struct {
	used atomic.Bool

	mu sync.Mutex
	// by has the highest commit index that each demoted replica may be sent, by shard and replica ID; protected by mu.
	by map[member]commitLimit
}

type commitLimit struct{ raftID, index uint64 }

// LimitCommit caps the commit index of all messages to a Raft ID. It replaces any limit for the replica's earlier Raft IDs.
func (t *Transport) LimitCommit(shardID, raftID, index uint64) {
	t.commitLimits.set(member{shardID, raftid.Replica(raftID)}, commitLimit{raftID, index})
}

// LiftCommitLimit undoes LimitCommit.
func (t *Transport) LiftCommitLimit(shardID, raftID uint64) {
	t.commitLimits.set(member{shardID, raftid.Replica(raftID)}, commitLimit{})
}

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
		if limit := c.by[member{m.ShardID, raftid.Replica(m.To)}]; limit.raftID == m.To {
			m.Commit = min(m.Commit, limit.index)
		}
	}
}

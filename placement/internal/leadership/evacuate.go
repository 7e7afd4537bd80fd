package leadership

import (
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/placement/control"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// maxEvacuationDoublings bounds the pause between two attempts for one shard at 64 election timeouts.
const maxEvacuationDoublings = 6

// Evacuation chooses the successors of a leader with a slow disk or slow links. It is not safe for concurrent use.
type Evacuation struct {
	Members  control.Members
	Election time.Duration

	attempts map[uint64]evacuated
}

// evacuated counts the attempts for one shard. Successful ones count too: if the leadership keeps returning, the other
// nodes cannot hold it.
type evacuated struct {
	count uint64
	next  time.Time
}

// Successor returns the node among fast that should campaign now for a shard that r leads, or 0.
func (e *Evacuation) Successor(shardID uint64, r raft.Followed, fast []uint64) uint64 {
	fast = slices.DeleteFunc(slices.Clone(fast), func(node uint64) bool {
		// A slow leader sends heartbeats too rarely to judge a follower by its silence.
		match, _ := r.Follows(e.Members.ReplicaOf(shardID, node))
		return !raft.CaughtUp(match, r.Applied())
	})
	last := e.attempts[shardID]
	if len(fast) <= len(e.Members.VotersOf(shardID))/2 || time.Now().Before(last.next) {
		return 0
	}
	if e.attempts == nil {
		e.attempts = make(map[uint64]evacuated)
	}
	e.attempts[shardID] = evacuated{last.count + 1, time.Now().Add(e.Election << min(last.count, maxEvacuationDoublings))}
	return fast[(shardID+last.count)%uint64(len(fast))]
}

// Reset forgets all attempts.
func (e *Evacuation) Reset() { e.attempts = nil }

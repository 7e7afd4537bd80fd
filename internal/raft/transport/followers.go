package transport

import (
	"math"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/raft/raftid"
)

// followers tracks the Raft responses that a host's leaders receive. A node that responds to RPCs may still be
// unreachable for Raft, whose messages can use other connections.
type followers struct {
	// gap is how long a follower may be silent and still count as responsive.
	gap time.Duration

	mu sync.Mutex
	// heard is protected by mu.
	heard map[member]Follower
}

// Follower is a follower's progress as of its last response.
type Follower struct {
	// At is when that response arrived.
	At time.Time
	// Since is when the follower resumed responding after its last silence of more than Config.FollowerGap.
	Since time.Time
	// Match is the highest index that it has acknowledged in the term.
	Match uint64

	term uint64
	// rejections counts the Replicate messages that it has rejected, in all terms.
	rejections uint64
	// raftID is the Raft ID under which it responded.
	raftID uint64
}

// Follower returns a follower's progress. The bool is false if the progress is missing, or is from another term or an earlier Raft ID.
func (t *Transport) Follower(shardID, raftID, term uint64) (Follower, bool) {
	return t.followers.of(shardID, raftID, term)
}

// SlowestMatch returns the lowest index acknowledged by the followers of a shard that have recently responded in a term.
// Without such a follower, it returns math.MaxUint64.
func (t *Transport) SlowestMatch(shardID, term uint64) uint64 {
	return t.followers.slowest(shardID, term)
}

// note records the followers' responses in a batch of incoming messages.
func (f *followers) note(b *raftpb.MessageBatch) {
	for i := range b.Requests {
		m := &b.Requests[i]
		if m.Type != raftpb.HeartbeatResp && m.Type != raftpb.ReplicateResp {
			continue
		}
		match := m.LogIndex
		if m.Type == raftpb.HeartbeatResp || m.Reject {
			match = 0
		}
		f.mu.Lock()
		if f.heard == nil {
			f.heard = make(map[member]Follower)
		}
		id := member{m.ShardID, raftid.Replica(m.From)}
		last := f.heard[id]
		if m.Term >= last.term && m.From >= last.raftID {
			if m.Term == last.term {
				match = max(match, last.Match)
			}
			now, since := time.Now(), last.Since
			if now.Sub(last.At) > f.gap {
				since = now
			}
			if m.Reject {
				last.rejections++
			}
			f.heard[id] = Follower{At: now, Since: since, Match: match, term: m.Term, rejections: last.rejections, raftID: m.From}
		}
		f.mu.Unlock()
	}
}

func (f *followers) of(shardID, raftID, term uint64) (Follower, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	h, ok := f.heard[member{shardID, raftid.Replica(raftID)}]
	return h, ok && h.term == term && h.raftID/raftid.Generation >= raftID/raftid.Generation
}

// Log compaction stops waiting for a follower after keptGaps*followers.gap of silence, which is five election timeouts. The limit
// is long because a snapshot transfer can delay the follower's responses, and compacting then would force a second snapshot.
const keptGaps = 10

func (f *followers) slowest(shardID, term uint64) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	match := uint64(math.MaxUint64)
	for m, h := range f.heard {
		if m.shardID == shardID && h.term == term && time.Since(h.At) <= keptGaps*f.gap {
			match = min(match, h.Match)
		}
	}
	return match
}

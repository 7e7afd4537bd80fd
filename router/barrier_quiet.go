package router

import (
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// gapTimeout is how long a replica waits for its shard's last allocated revision before it asks the leader to close that revision. A
// write in flight normally arrives sooner, but a revision that was discarded or used on another shard never arrives.
const gapTimeout = 50 * time.Millisecond

// resolveQuiet resolves the oracle's newest revision on a local replica that already has every change up to it, and
// reports whether it did. A read then needs no leader. See docs/design/revisions.md#reads-of-quiet-shards.
func (r *Router) resolveQuiet(d dataShard, now raft.Block) bool {
	s := d.replica()
	if s == nil || now.Activity == nil || !s.Descriptor().Ordered || !s.led() {
		return false
	}
	if last := now.Activity.Of(s.ShardID()); s.Resolved() < last {
		if s.gap.timedOut(last) {
			s.want(now.Newest)
		}
		return false
	}
	state := r.system.State()
	switch {
	case !state.Active(s.ShardID()), state.Reshard.Running && slices.Contains(state.Reshard.Sources, s.ShardID()):
		return false
	case s.AuthBarrier().Epoch < r.knownUsers().Epoch:
		return false
	case s.HeldFrom() < now.Newest:
		// A transaction with key locks may still commit at or below this revision. Ask the leader, which also makes it propose
		// the transaction's Finish command without further delay.
		return false
	}
	s.Resolve(now.Newest)
	return true
}

// gap times how long a replica has lagged behind the same allocated revision.
type gap struct {
	mu    sync.Mutex
	rev   int64
	since time.Time
}

func (g *gap) timedOut(rev int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if rev > g.rev {
		g.rev, g.since = rev, time.Now()
	}
	return time.Since(g.since) >= gapTimeout
}

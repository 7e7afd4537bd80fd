package transport

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// After a failed snapshot transfer, SnapshotBacksOff is true for that replica for a time that doubles with each failure,
// between these bounds.
const (
	firstResendPause = 250 * time.Millisecond
	maxResendPause   = time.Minute
)

// pacing keeps a snapshot that cannot be received from being sent in a loop. Rejecting each attempt
// is not enough: after a failed transfer dragonboat pauses the messages of all shards to that host.
type pacing struct {
	// muting is set while any shard is muted. It can be read without mu.
	muting atomic.Bool
	// followers are the paused ones, which are muted too.
	followers pausedShards

	mu sync.Mutex
	// muted holds the shards whose local replica defers a snapshot; protected by mu.
	muted map[uint64]bool
	// failed holds the remote replicas whose last transfer failed; protected by mu.
	failed map[member]failedTransfer
}

// failedTransfer is the latest of consecutive failures to send a snapshot.
type failedTransfer struct {
	at      time.Time
	backoff timing.Backoff
}

// Mute sets whether a shard's heartbeat responses and rejections are dropped. A leader sends no
// snapshot to a replica that does not respond.
func (t *Transport) Mute(shardID uint64, on bool) {
	p := &t.pacing
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.muted == nil {
		p.muted = make(map[uint64]bool)
	}
	if on {
		p.muted[shardID] = true
	} else {
		delete(p.muted, shardID)
	}
	p.muting.Store(len(p.muted) > 0)
}

// withoutMuted removes the messages of muted shards that would trigger a snapshot.
func (p *pacing) withoutMuted(messages []raftpb.Message) []raftpb.Message {
	messages = p.followers.without(raftpb.HeartbeatResp, messages)
	if !p.muting.Load() {
		return messages
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(messages, func(m raftpb.Message) bool {
		return p.muted[m.ShardID] && (m.Type == raftpb.HeartbeatResp || m.Type == raftpb.ReplicateResp && m.Reject)
	})
}

// sent records the end of a transfer to a remote replica.
func (p *pacing) sent(to member, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		delete(p.failed, to)
		return
	}
	if p.failed == nil {
		p.failed = make(map[member]failedTransfer)
	}
	backoff := cmp.Or(p.failed[to].backoff, timing.Backoff{First: firstResendPause, Max: maxResendPause})
	backoff.Next()
	p.failed[to] = failedTransfer{at: time.Now(), backoff: backoff}
}

// SnapshotBacksOff reports whether a transfer to a remote replica has failed too recently for another.
func (t *Transport) SnapshotBacksOff(shardID, raftID uint64) bool {
	p := &t.pacing
	p.mu.Lock()
	defer p.mu.Unlock()
	f, ok := p.failed[member{shardID, raftID}]
	return ok && time.Since(f.at) < f.backoff.Last()
}

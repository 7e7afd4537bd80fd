package transport

import (
	"slices"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftpb"
)

// Pause drops the entries and snapshots for some shards, and their heartbeat responses. It resumes all other shards.
// The map must not be changed afterwards.
func (t *Transport) Pause(shards map[uint64]bool) { t.pacing.followers.shards.Store(&shards) }

// pausedShards filters the messages of the shards that Transport.Pause has named.
type pausedShards struct {
	shards atomic.Pointer[map[uint64]bool]
}

func (p *pausedShards) load() map[uint64]bool {
	if shards := p.shards.Load(); shards != nil {
		return *shards
	}
	return nil
}

// without removes the paused shards' messages of one type.
func (p *pausedShards) without(kind raftpb.MessageType, messages []raftpb.Message) []raftpb.Message {
	shards := p.load()
	if len(shards) == 0 {
		return messages
	}
	return slices.DeleteFunc(messages, func(m raftpb.Message) bool { return m.Type == kind && shards[m.ShardID] })
}

package raft

import (
	"slices"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftpb"
)

// Pause stops the growth of some shards' followers, and resumes all others (docs/design/full-disks.md). A paused follower
// receives no entries or snapshots, and its leader treats it as down. It still knows its leader, votes and can be elected.
// The shards need not be running yet. The map must not be changed afterwards.
func (h *Host) Pause(shards map[uint64]bool) { h.pacing.followers.shards.Store(&shards) }

// pausedShards filters the messages of the shards that Host.Pause has named.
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

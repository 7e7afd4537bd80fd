package raft

import (
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A follower acknowledges every message of its leader, also one that only tells what is committed: with the same index
// as the message before, which had the entries. The leader learns nothing from that, and with few entries
// at a time every second acknowledgement is one.

// ackDedupWindow bounds how long an acknowledgement that was sent keeps others like it from being sent. It may
// have been lost; a leader that misses one asks for another with its next heartbeat.
const ackDedupWindow = 20 * time.Millisecond

// ack is an acknowledgement that was sent.
type ack struct {
	from, to, term, index uint64
	at                    time.Time
}

// acks are the last acknowledgements that were sent over a connection, by shard.
type acks map[uint64]ack

// withoutDuplicates returns messages without acknowledgements that tell nothing new.
func (a acks) withoutDuplicates(messages []raftpb.Message) []raftpb.Message {
	return slices.DeleteFunc(messages, func(m raftpb.Message) bool {
		if m.Type != raftpb.ReplicateResp || m.Reject {
			return false
		}
		this, last := ack{m.From, m.To, m.Term, m.LogIndex, time.Now()}, a[m.ShardID]
		sent := last.at
		if last.at = this.at; last == this && this.at.Sub(sent) < ackDedupWindow {
			return true
		}
		a[m.ShardID] = this
		return false
	})
}

// maxHeartbeatResponses bounds those that a batch delivers for one shard, with and without a read barrier.
// A follower that keeps up sends fewer.
const maxHeartbeatResponses = 4

// withoutStaleHeartbeats returns one host's messages with only the newest heartbeat responses of each shard.
//
// After a pause, a follower responds to thousands of queued heartbeats. For each response, dragonboat's leader can read
// the missing entries from disk again, which blocks the shard for seconds. A barrier's response also confirms earlier barriers.
func withoutStaleHeartbeats(messages []raftpb.Message) []raftpb.Message {
	if len(messages) <= maxHeartbeatResponses {
		return messages
	}
	type kind struct {
		shard   uint64
		barrier bool
	}
	left := make(map[kind]int)
	for i := range messages {
		if messages[i].Type == raftpb.HeartbeatResp {
			left[kind{messages[i].ShardID, messages[i].Hint != 0}]++
		}
	}
	return slices.DeleteFunc(messages, func(m raftpb.Message) bool {
		if m.Type != raftpb.HeartbeatResp {
			return false
		}
		k := kind{m.ShardID, m.Hint != 0}
		left[k]--
		return left[k] >= maxHeartbeatResponses
	})
}

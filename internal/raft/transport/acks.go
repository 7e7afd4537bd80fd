package transport

import (
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A follower acknowledges every Replicate message, even one that only advances the commit index. That acknowledgement repeats
// the previous one and tells the leader nothing. Under light load, half of all acknowledgements are such duplicates.

// ackDedupWindow is how long duplicates of an acknowledgement are suppressed. It is short because the original may have
// been lost, in which case the leader's next heartbeat triggers another.
const ackDedupWindow = 20 * time.Millisecond

// ack is an acknowledgement that was sent.
type ack struct {
	from, to, term, index uint64
	at                    time.Time
}

// acks are the last acknowledgements that were sent over a connection, by shard.
type acks map[uint64]ack

// withoutDuplicates removes the acknowledgements that repeat one sent within ackDedupWindow.
func (a acks) withoutDuplicates(messages []raftpb.Message) []raftpb.Message {
	return slices.DeleteFunc(messages, func(m raftpb.Message) bool {
		if m.Type != raftpb.ReplicateResp || m.Reject {
			return false
		}
		this, last := ack{m.From, m.To, m.Term, m.LogIndex, time.Now()}, a[m.ShardID]
		sent := last.at
		last.at = this.at
		if last == this && this.at.Sub(sent) < ackDedupWindow {
			return true
		}
		a[m.ShardID] = this
		return false
	})
}

// maxHeartbeatResponses is how many heartbeat responses per shard are kept from one incoming message batch. Responses
// to a ReadIndex and plain responses each have this limit. A follower that keeps up stays below it.
const maxHeartbeatResponses = 4

// withoutStaleHeartbeats drops all but each shard's newest heartbeat responses from one host's messages. That loses no
// ReadIndex, because the response to a later one also confirms the earlier ones.
//
// After a pause, a follower responds to thousands of queued heartbeats. For each response, dragonboat's leader can read
// the missing entries from disk again, which blocks the shard for seconds.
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

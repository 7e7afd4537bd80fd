package transport

import (
	"sync"

	"github.com/lni/dragonboat/v4/raftpb"
)

// roomFilter drops incoming entries that do not fit on the disk. The leader sends them again.
// See docs/design/disk-space.md#full-disks.
type roomFilter struct {
	// admit is Config.AdmitEntries.
	admit   func(size uint64) bool
	durable *DurableLogs

	mu sync.Mutex
	// gaps has, by shard ID, the index after which entries were dropped; protected by mu.
	gaps map[uint64]uint64
}

// newRoomFilter returns nil if admit is nil.
func newRoomFilter(admit func(size uint64) bool, durable *DurableLogs) *roomFilter {
	if admit == nil {
		return nil
	}
	return &roomFilter{admit: admit, durable: durable, gaps: make(map[uint64]uint64)}
}

// apply returns the messages that pass. It overwrites its argument. A nil filter passes all.
func (f *roomFilter) apply(messages []raftpb.Message) []raftpb.Message {
	if f == nil {
		return messages
	}
	kept := messages[:0]
	for i := range messages {
		if m := &messages[i]; m.Type != raftpb.Replicate || len(m.Entries) == 0 || f.passes(m) {
			kept = append(kept, *m)
		}
	}
	return kept
}

// passes reports whether a message with entries passes. After a gap it passes without them: Raft would reject them, and
// they would take the room that the dropped entries wait for. The rejection makes the leader send those again.
func (f *roomFilter) passes(m *raftpb.Message) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if gap, ok := f.gaps[m.ShardID]; ok && m.LogIndex > gap && f.durable.End(m.ShardID).Index <= gap {
		m.Entries = nil
		return true
	}
	if !f.admit(raftpb.GetEntrySliceSize(m.Entries)) {
		f.gaps[m.ShardID] = m.LogIndex
		return false
	}
	delete(f.gaps, m.ShardID)
	return true
}

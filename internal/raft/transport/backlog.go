package transport

import (
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"
)

// backlog is a contiguous range of a leader's entries for one follower, of which a prefix has been sent. A leader only
// appends to its log, so Replicate messages of one term can be joined and split at any index.
type backlog struct {
	// unsent is a valid Replicate message that holds the entries not yet sent. Its slice of entries is not shared.
	unsent raftpb.Message
	// bytes is the size of the unsent entries.
	bytes int
	// start is the log index just before the backlog's first entry, sent or not.
	start uint64
	// rejections is the follower's count of rejected messages when the backlog was created. If the count rises, the
	// follower may have missed entries that were already sent.
	rejections uint64
}

// newBacklog returns an empty backlog that starts just before the entries of Replicate message m.
func newBacklog(m raftpb.Message, rejections uint64) *backlog {
	m.Entries = nil
	return &backlog{unsent: m, start: m.LogIndex, rejections: rejections}
}

// end returns the log index of the backlog's last entry.
func (b *backlog) end() uint64 { return b.unsent.LogIndex + uint64(len(b.unsent.Entries)) }

// add appends the entries of m that the backlog lacks, stopping once it has added limit bytes. m must leave no gap:
// m.LogIndex must be between b.start and b.end().
func (b *backlog) add(m *raftpb.Message, limit int) {
	b.unsent.Commit = max(b.unsent.Commit, m.Commit)
	fresh := m.Entries[min(b.end()-m.LogIndex, uint64(len(m.Entries))):]
	fresh = fresh[:countUpTo(fresh, limit)]
	b.unsent.Entries = append(b.unsent.Entries, fresh...)
	b.bytes += entryBytes(fresh)
}

// take removes entries until they reach limit bytes, and returns them as a message, which may be empty.
func (b *backlog) take(limit int) raftpb.Message {
	m := b.unsent
	m.Entries = slices.Clone(m.Entries[:countUpTo(m.Entries, limit)])
	b.dropTo(m.LogIndex + uint64(len(m.Entries)))
	return m
}

// dropTo removes the unsent entries up to an index.
func (b *backlog) dropTo(index uint64) {
	m := &b.unsent
	index = min(index, b.end())
	if index <= m.LogIndex {
		return
	}
	dropped := m.Entries[:index-m.LogIndex]
	m.LogIndex, m.LogTerm, m.Entries = index, dropped[len(dropped)-1].Term, m.Entries[len(dropped):]
	b.bytes -= entryBytes(dropped)
	clear(dropped)
	if len(m.Entries) == 0 {
		m.Entries = nil
	}
}

// countUpTo returns the length of the shortest prefix that reaches limit bytes, or of all entries.
func countUpTo(entries []raftpb.Entry, limit int) (n int) {
	for ; n < len(entries) && limit > 0; n++ {
		limit -= entries[n].SizeUpperLimit()
	}
	return n
}

// entryBytes estimates the size of entries. It includes a fixed overhead for each, so a bound on it also bounds the count.
func entryBytes(entries []raftpb.Entry) (bytes int) {
	for i := range entries {
		bytes += entries[i].SizeUpperLimit()
	}
	return bytes
}

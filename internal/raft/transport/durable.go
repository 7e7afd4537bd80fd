package transport

import (
	"sync"

	"github.com/lni/dragonboat/v4/raftpb"
)

// DurableLogs tracks how far the log of each shard on a host has been fsynced.
//
// Dragonboat sends Replicate messages before it saves the step that produced them. That is safe if
// a term and a commit need another replica's response, which arrives in a later step. A sole voter
// needs none: it would tell a learner of a term or a commit that a crash can still undo. The
// transport therefore holds such a message until the log has caught up with it.
type DurableLogs struct {
	// stop is closed when the host closes.
	stop <-chan struct{}

	mu sync.Mutex
	// ends is keyed by shard ID, and protected by mu.
	ends map[uint64]LogEnd
	// changed is closed after the next save, and is nil without a waiter; protected by mu.
	changed chan struct{}
}

// LogEnd is the newest term of a replica and the index of its last entry, which may be of an earlier term.
type LogEnd struct{ Term, Index uint64 }

// NewDurableLogs returns an empty tracker. Closing stop fails the messages that wait for a save.
func NewDurableLogs(stop <-chan struct{}) *DurableLogs {
	return &DurableLogs{stop: stop, ends: make(map[uint64]LogEnd)}
}

// Opened records where a shard's log ends before its replica starts.
func (d *DurableLogs) Opened(shardID uint64, end LogEnd) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ends[shardID] = end
}

// Saved records a step whose terms, snapshots and entries have been fsynced.
func (d *DurableLogs) Saved(updates []raftpb.Update) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range updates {
		u := &updates[i]
		end := d.ends[u.ShardID]
		end.Term = max(end.Term, u.Term)
		if n := len(u.EntriesToSave); n > 0 {
			end.Index = u.EntriesToSave[n-1].Index
		} else if u.Snapshot.Index > 0 {
			end.Index = u.Snapshot.Index
		}
		d.ends[u.ShardID] = end
	}
	if d.changed != nil {
		close(d.changed)
		d.changed = nil
	}
}

// await blocks until the term and the commit index of every Replicate message are durable.
func (d *DurableLogs) await(messages []raftpb.Message) error {
	for i := range messages {
		m := &messages[i]
		if m.Type != raftpb.Replicate {
			continue // dragonboat sends other messages only after it has saved their step
		}
		for changed := d.pending(m); changed != nil; changed = d.pending(m) {
			select {
			case <-changed:
			case <-d.stop:
				return errClosed
			}
		}
	}
	return nil
}

// pending returns nil if the message may be sent, and otherwise a channel that the next save closes.
func (d *DurableLogs) pending(m *raftpb.Message) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if end := d.ends[m.ShardID]; m.Term <= end.Term && m.Commit <= end.Index {
		return nil
	}
	return d.nextSaveLocked()
}

// End returns a shard's durable term and the index of its last durable entry.
func (d *DurableLogs) End(shardID uint64) LogEnd {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.ends[shardID]
}

// NextSave returns a channel that the next save of any shard closes.
func (d *DurableLogs) NextSave() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.nextSaveLocked()
}

func (d *DurableLogs) nextSaveLocked() <-chan struct{} {
	if d.changed == nil {
		d.changed = make(chan struct{})
	}
	return d.changed
}

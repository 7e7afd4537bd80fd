package raft

import (
	"sync"

	"github.com/lni/dragonboat/v4/raftpb"
)

// durableLogs tracks how far the log of each shard on a host has been fsynced.
//
// Dragonboat sends Replicate messages before it saves the step that produced them. That is safe if
// a term and a commit need another replica's response, which arrives in a later step. A sole voter
// needs none: it would tell a learner of a term or a commit that a crash can still undo. The
// transport therefore holds such a message until the log has caught up with it.
type durableLogs struct {
	// stop is closed when the host closes.
	stop <-chan struct{}

	mu sync.Mutex
	// ends holds the Raft term and the last index by shard; protected by mu.
	ends map[uint64]Position
	// changed is closed after the next save, and is nil without a waiter; protected by mu.
	changed chan struct{}
}

func newDurableLogs(stop <-chan struct{}) *durableLogs {
	return &durableLogs{stop: stop, ends: make(map[uint64]Position)}
}

// opened records where a shard's log ends before its replica starts.
func (d *durableLogs) opened(shardID uint64, end logEnd) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ends[shardID] = Position{Term: end.term, Index: end.last}
}

// saved records a step whose terms, snapshots and entries have been fsynced.
func (d *durableLogs) saved(updates []raftpb.Update) {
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
func (d *durableLogs) await(messages []raftpb.Message) error {
	for i := range messages {
		m := &messages[i]
		if m.Type != raftpb.Replicate {
			continue // dragonboat sends other messages only after it has saved their step
		}
		for changed := d.pending(m); changed != nil; changed = d.pending(m) {
			select {
			case <-changed:
			case <-d.stop:
				return ErrStopped
			}
		}
	}
	return nil
}

// pending returns nil if the message may be sent, and otherwise a channel that the next save closes.
func (d *durableLogs) pending(m *raftpb.Message) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if end := d.ends[m.ShardID]; m.Term <= end.Term && m.Commit <= end.Index {
		return nil
	}
	return d.nextSaveLocked()
}

// lastIndex returns the index of a shard's last durable entry.
func (d *durableLogs) lastIndex(shardID uint64) uint64 { return d.end(shardID).Index }

// end returns a shard's durable term and the index of its last durable entry.
func (d *durableLogs) end(shardID uint64) Position {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.ends[shardID]
}

// nextSave returns a channel that the next save of any shard closes.
func (d *durableLogs) nextSave() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.nextSaveLocked()
}

func (d *durableLogs) nextSaveLocked() <-chan struct{} {
	if d.changed == nil {
		d.changed = make(chan struct{})
	}
	return d.changed
}

package raftlog

import (
	"fmt"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// ListNodeInfo returns the replicas that were bootstrapped.
func (l *Log) ListNodeInfo() ([]raftio.NodeInfo, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var nodes []raftio.NodeInfo
	for _, m := range l.members() {
		if l.replicas[m].bootstrap != nil {
			nodes = append(nodes, raftio.GetNodeInfo(m.shardID, m.replicaID))
		}
	}
	return nodes, nil
}

// GetBootstrapInfo returns a shard's initial members, or raftio.ErrNoBootstrapInfo.
func (l *Log) GetBootstrapInfo(shardID, replicaID uint64) (raftpb.Bootstrap, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.replicas[member{shardID, replicaID}]; r != nil && r.bootstrap != nil {
		return *r.bootstrap, nil
	}
	return raftpb.Bootstrap{}, raftio.ErrNoBootstrapInfo
}

// GetSnapshot returns a replica's newest snapshot, whose Index is 0 if there is none.
func (l *Log) GetSnapshot(shardID, replicaID uint64) (raftpb.Snapshot, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.replicas[member{shardID, replicaID}]; r != nil {
		return clone(r.snapshot), nil
	}
	return raftpb.Snapshot{}, nil
}

// ReadRaftState returns a replica's state and the range of its entries after snapshotIndex, or
// raftio.ErrNoSavedLog. After a crash, the commit index may be lower than it was before.
func (l *Log) ReadRaftState(shardID, replicaID, snapshotIndex uint64) (raftio.RaftState, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.replicas[member{shardID, replicaID}]
	if r == nil || raftpb.IsEmptyState(r.state) {
		return raftio.RaftState{}, raftio.ErrNoSavedLog
	}
	rs := raftio.RaftState{State: r.state, FirstIndex: snapshotIndex}
	rs.State.Commit = r.committed()
	if first := max(r.first, snapshotIndex+1); first < r.end() {
		rs.FirstIndex, rs.EntryCount = first, r.end()-first
	}
	return rs, nil
}

// Committed returns the highest index that a replica's log knows to be committed.
func (l *Log) Committed(shardID, replicaID uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.replicas[member{shardID, replicaID}]; r != nil {
		return r.committed()
	}
	return 0
}

// Term returns the latest term in a replica's log. The replica has not voted in a later term,
// because it sends the messages of a term only after the log has that term.
func (l *Log) Term(shardID, replicaID uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.replicas[member{shardID, replicaID}]; r != nil {
		return r.state.Term
	}
	return 0
}

// LastEntry returns the term and index of a replica's last entry, or those of its snapshot if no entry follows that.
func (l *Log) LastEntry(shardID, replicaID uint64) (term, index uint64, err error) {
	var end uint64
	l.mu.Lock()
	if r := l.replicas[member{shardID, replicaID}]; r != nil {
		term, index, end = r.snapshot.Term, r.snapshot.Index, r.end()
	}
	l.mu.Unlock()
	if end <= index+1 {
		return term, index, nil
	}
	entries, _, err := l.IterateEntries(nil, 0, shardID, replicaID, end-1, end, 1)
	if len(entries) == 0 {
		return term, index, err
	}
	return entries[0].Term, entries[0].Index, nil
}

// IterateEntries appends a replica's entries in [low, high) to entries. It adds their sizes to
// size, and stops after that exceeds maxSize, or at the first missing entry. It returns the entries
// and the new size.
func (l *Log) IterateEntries(
	entries []raftpb.Entry, size, shardID, replicaID, low, high, maxSize uint64,
) ([]raftpb.Entry, uint64, error) {
	l.reading.RLock()
	defer l.reading.RUnlock()
	for index := low; index < high; {
		run := l.run(member{shardID, replicaID}, index, high, maxSize-min(maxSize, size))
		if len(run) == 0 {
			break
		}
		first, last := run[0], run[len(run)-1]
		b := make([]byte, last.at+int64(last.length)-first.at)
		if err := first.segment.read(b, first.at); err != nil {
			return nil, 0, err
		}
		for _, p := range run {
			e, err := readEntry(b[p.at-first.at:][:p.length])
			if err == nil && e.Index != index {
				err = fmt.Errorf("%w: found entry %d instead of %d; %s", ErrDamaged, e.Index, index, remedy)
			}
			if err != nil {
				return nil, 0, fmt.Errorf("read %s at offset %d: %w", p.segment.path, p.at, err)
			}
			entries, size, index = append(entries, e), size+uint64(e.SizeUpperLimit()), index+1
			if size > maxSize {
				return entries, size, nil
			}
		}
	}
	return entries, size, nil
}

// run returns the positions of the entries from index low that are adjacent in one file. It stops
// before high, or after they exceed wanted bytes.
func (l *Log) run(m member, low, high, wanted uint64) []position {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.replicas[m]
	if r == nil {
		return nil
	}
	var run []position
	bytes := uint64(0)
	for index := low; index < high && bytes <= wanted; index++ {
		p, ok := r.find(index)
		if !ok {
			break
		}
		if n := len(run); n > 0 && (p.segment != run[n-1].segment || p.at != run[n-1].at+int64(run[n-1].length)) {
			break
		}
		run = append(run, p)
		bytes += uint64(p.length)
	}
	return run
}

package raft

import (
	"errors"
	"fmt"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/raft/transport"
)

// ErrDisagree is returned if a replica's log and state do not match, because one of them is lost or an older copy. The
// replica must not run: the missing data may have been acknowledged to a client or counted towards a quorum.
var ErrDisagree = errors.New("log and state disagree")

// remedy says what to do about ErrDisagree.
const remedy = "put the node's most recent data directory back, or replace the node: remove the member, add it again, " +
	"and start it with an empty directory (etcdctl member remove, member add; see docs/operate/membership.md)"

// logEnd describes the end of a replica's stored log before the replica starts.
type logEnd struct {
	// last is the index of the last entry or of the snapshot, 0 for an empty log.
	last uint64
	// term is the newest Raft term.
	term uint64
	// snapshot is the newest snapshot record. Its Index is 0 if there is none.
	snapshot raftpb.Snapshot
}

// readLogEnd reads where a replica's log ends.
func readLogEnd(logs raftio.ILogDB, shardID, replicaID uint64) (logEnd, error) {
	ss, err := logs.GetSnapshot(shardID, replicaID)
	if err != nil {
		return logEnd{}, fmt.Errorf("read snapshot record: %w", err)
	}
	end := logEnd{last: ss.Index, term: ss.Term, snapshot: ss}
	rs, err := logs.ReadRaftState(shardID, replicaID, ss.Index)
	if errors.Is(err, raftio.ErrNoSavedLog) {
		return end, nil
	}
	if err != nil {
		return logEnd{}, fmt.Errorf("read Raft state: %w", err)
	}
	if rs.EntryCount > 0 {
		end.last = max(end.last, rs.FirstIndex+rs.EntryCount-1)
	}
	end.term = max(end.term, rs.State.Term)
	return end, nil
}

// checkConsistent returns ErrDisagree if a replica's log and state do not match. loaded reports whether the state
// already includes the log's newest snapshot.
func checkConsistent(end logEnd, p progress) (loaded bool, err error) {
	switch {
	case p.index > end.last:
		return false, fmt.Errorf("%w: the state holds entry %d, and the log ends at %d: the log is an older copy, or lost; %s",
			ErrDisagree, p.index, end.last, remedy)
	case p.term > end.term:
		return false, fmt.Errorf("%w: the state has seen term %d, and the log only %d: the log is an older copy; %s",
			ErrDisagree, p.term, end.term, remedy)
	case p.index >= end.snapshot.OnDiskIndex:
		return true, nil
	case end.snapshot.Dummy:
		return false, fmt.Errorf("%w: the state ends at entry %d, and the log begins after %d: the state is an older copy, or lost; %s",
			ErrDisagree, p.index, end.snapshot.OnDiskIndex, remedy)
	}
	return false, nil
}

// checkReplica verifies that a replica's log and state match before dragonboat opens them. On a mismatch dragonboat would
// panic, or run without the lost data. loaded reports whether the state already includes the log's newest snapshot.
func (h *Host) checkReplica(r *Replica) (loaded bool, err error) {
	p, err := readProgress(h.cfg.DB, r.prefix)
	if err != nil {
		return false, err
	}
	end, err := readLogEnd(h.logs, r.shardID, r.replicaID)
	if err != nil {
		return false, err
	}
	h.durable.Opened(r.shardID, transport.LogEnd{Term: end.term, Index: end.last})
	r.snapshotIndex.Store(end.snapshot.Index)
	// Remove the entries that the snapshot covers. After a restart, dragonboat neither reads nor removes them.
	if err := h.logs.RemoveEntriesTo(r.shardID, r.replicaID, end.snapshot.Index); err != nil {
		return false, err
	}
	old, err := readOldLog(h.logs, r.shardID, r.replicaID, end)
	if err != nil {
		return false, err
	}
	r.mu.Lock()
	r.old = old
	r.mu.Unlock()
	loaded, err = checkConsistent(end, p)
	if loaded || err != nil {
		return loaded, err
	}
	return false, r.intake.checkReceived(raftFS(h.cfg), h.logs.root, end.snapshot)
}

package raft

import (
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/raft/raftlog"
	"github.com/latchkey-db/latchkey/internal/raft/transport"
)

// The subdirectories of a host: the Raft log, and dragonboat's identity files and received snapshots.
const (
	logDir        = "log"
	dragonboatDir = "dragonboat"
)

// logFactory opens the log of a host for dragonboat.
type logFactory struct {
	cfg     HostConfig
	durable *transport.DurableLogs
	// store is set by Create.
	store *logStore
}

var _ config.LogDBFactory = (*logFactory)(nil)

// Create opens the log.
func (l *logFactory) Create(
	_ config.NodeHostConfig, _ config.LogDBCallback, dirs, _ []string,
) (raftio.ILogDB, error) {
	fs := raftFS(l.cfg)
	log, err := raftlog.Open(raftlog.Options{
		FS: fs, Dir: fs.PathJoin(l.cfg.Dir, logDir), Made: l.cfg.Made, Synced: l.cfg.Observer.LogSaved, NotReused: l.notReused,
		SegmentBytes: int64(l.cfg.logBytes() / segmentsPerLog), Discarded: l.discarded,
	})
	if err != nil {
		return nil, err
	}
	l.store = &logStore{ILogDB: sharedLog{log}, log: log, cfg: l.cfg, durable: l.durable, root: dirs[0], doing: fmt.Sprintf("write %s log in %s", l.cfg.Name, l.cfg.Dir)}
	return l.store, nil
}

// notReused warns that a segment could not be recycled, which can be an early sign of a failing disk.
func (l *logFactory) notReused(file string, err error) {
	l.cfg.Log.Warn("cannot recycle a log segment; creating a new one", slog.String("file", file), slog.String("error", err.Error()))
}

func (l *logFactory) discarded(file string, at int64, why error) {
	l.cfg.Log.Warn("discarding the unreadable end of a log file", slog.String("file", file), slog.Int64("offset", at), slog.Any("reason", why))
}

// Name returns the name of the log store.
func (*logFactory) Name() string { return raftlog.Name }

// logStore wraps a host's log. It measures writes, exits the process if one fails, and hides the content of snapshots
// that a replica has already loaded.
type logStore struct {
	raftio.ILogDB
	log *raftlog.Log

	cfg     HostConfig
	durable *transport.DurableLogs
	// doing describes a write in error messages.
	doing string
	// root is the directory of snapshots.
	root string

	mu sync.Mutex
	// loaded marks the starting replicas whose state already includes their newest snapshot; protected by mu.
	loaded map[raftio.NodeInfo]bool
}

// setLoaded records whether a starting replica's state already includes its newest snapshot.
func (s *logStore) setLoaded(shardID, replicaID uint64, loaded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.loaded == nil {
		s.loaded = make(map[raftio.NodeInfo]bool)
	}
	s.loaded[raftio.GetNodeInfo(shardID, replicaID)] = loaded
}

// GetSnapshot returns a replica's newest snapshot record. It marks a loaded snapshot as a dummy, so that dragonboat
// does not read its file.
func (s *logStore) GetSnapshot(shardID, replicaID uint64) (raftpb.Snapshot, error) {
	ss, err := s.ILogDB.GetSnapshot(shardID, replicaID)
	s.mu.Lock()
	defer s.mu.Unlock()
	ss.Dummy = ss.Dummy || ss.Index > 0 && s.loaded[raftio.GetNodeInfo(shardID, replicaID)]
	return ss, err
}

// SaveRaftState durably writes a Raft step. It first yields to the goroutines that send the step's Replicate messages,
// so that the followers write in parallel. Otherwise the fsync would block the processor on which they are queued.
func (s *logStore) SaveRaftState(updates []raftpb.Update, worker uint64) error {
	if slices.ContainsFunc(updates, replicates) {
		runtime.Gosched()
	}
	err := s.write(func() error {
		if slices.ContainsFunc(updates, syncs) {
			defer s.cfg.LogWrites.synced(s.beginSync())
		}
		return s.ILogDB.SaveRaftState(updates, worker)
	})
	if err != nil {
		return err
	}
	s.durable.Saved(updates)
	return nil
}

// beginSync returns the start time of a write with an fsync.
func (s *logStore) beginSync() time.Time {
	began := time.Now()
	if s.cfg.BeforeSync != nil {
		s.cfg.BeforeSync()
	}
	return began
}

// ProbeDisk gives LogWrites a sample of the fsync latency, unless the write fails.
func (h *Host) ProbeDisk() {
	if began := h.logs.beginSync(); h.logs.log.Probe() == nil {
		h.cfg.LogWrites.synced(began)
	}
}

// syncs reports whether a step appends entries or casts a vote, and so needs an fsync.
func syncs(u raftpb.Update) bool {
	return len(u.EntriesToSave) > 0 || slices.ContainsFunc(u.Messages, func(m raftpb.Message) bool {
		return m.Type == raftpb.RequestVote || m.Type == raftpb.RequestVoteResp && !m.Reject
	})
}

// replicates reports whether a step sends Replicate messages.
func replicates(u raftpb.Update) bool {
	return slices.ContainsFunc(u.Messages, func(m raftpb.Message) bool { return m.Type == raftpb.Replicate })
}

// SaveSnapshots writes snapshot records.
func (s *logStore) SaveSnapshots(updates []raftpb.Update) error {
	return s.write(func() error { return s.ILogDB.SaveSnapshots(updates) })
}

// RemoveEntriesTo compacts a replica's log up to index.
func (s *logStore) RemoveEntriesTo(shardID, replicaID, index uint64) error {
	return s.write(func() error { return s.ILogDB.RemoveEntriesTo(shardID, replicaID, index) })
}

// SaveBootstrapInfo records a shard's initial members.
func (s *logStore) SaveBootstrapInfo(shardID, replicaID uint64, b raftpb.Bootstrap) error {
	return s.write(func() error { return s.ILogDB.SaveBootstrapInfo(shardID, replicaID, b) })
}

// RemoveNodeData deletes all of a replica's records from the log.
func (s *logStore) RemoveNodeData(shardID, replicaID uint64) error {
	return s.write(func() error { return s.ILogDB.RemoveNodeData(shardID, replicaID) })
}

// ImportSnapshot replaces a replica's log by a snapshot record.
func (s *logStore) ImportSnapshot(ss raftpb.Snapshot, replicaID uint64) error {
	return s.write(func() error { return s.ILogDB.ImportSnapshot(ss, replicaID) })
}

// write runs and measures a write to the log. Dragonboat treats an error as fatal.
func (s *logStore) write(do func() error) error {
	defer endOnPanic(s.cfg.Fatal, s.doing)
	ended := s.cfg.LogWrites.begin()
	defer ended()
	if err := do(); err != nil {
		return diskFailed(s.doing, err)
	}
	return nil
}

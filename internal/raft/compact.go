package raft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// A replica compacts its log after a number of applied entries, or when the log that the host's replicas share exceeds a
// size. It records a snapshot, which for a state on disk is only an index, and drops older entries. The newest stay for slow
// followers; a follower that needs a dropped entry receives the whole state instead. That follower then needs every entry
// written during the transfer, so a leader postpones compaction for a responsive follower, while its disk has room.

const (
	// A replica compacts its log every snapshotEntries entries, and keeps the last keptEntries applied ones.
	snapshotEntries = 20_000
	keptEntries     = 5_000
	// A host's log is compacted when it exceeds maxLogBytes or 1/logShare of the disk, whichever is less. Compaction keeps
	// a quarter of that size.
	maxLogBytes, logShare = 128 << 20, 16
	// A leader postpones compaction for a lagging follower at most until the log reaches maxKeptBytes.
	maxKeptBytes = 2 << 30
	// droppedLogInterval is the least time between a replica's warnings that it has dropped entries that a follower needs.
	droppedLogInterval = time.Minute
	// segmentsPerLog sets the size of a log segment file: the log size that triggers compaction, divided by this number.
	segmentsPerLog = 8
	// compactTimeout bounds a log compaction, which includes flushing the state.
	compactTimeout = time.Minute
	// pollInterval is how often poll checks its condition.
	pollInterval = 10 * time.Millisecond
)

// maybeCompactLog starts a log compaction in the background if one is due. The host calls it at each tick. retained is
// the size of the host's log in bytes.
func (r *Replica) maybeCompactLog(retained uint64) {
	applied := r.Applied()
	index := r.compactionIndex(applied, retained)
	if index != 0 {
		index = r.keepForFollowers(index, retained)
	}
	if index == 0 {
		return
	}
	if applied <= r.snapshotIndex.Load() {
		r.proposeNoop() // nothing has applied since the last compaction, and dragonboat needs a new index for another
		return
	}
	if !r.compacting.CompareAndSwap(false, true) {
		return
	}
	err := r.Go(func(ctx context.Context) {
		defer r.compacting.Store(false)
		ctx, cancel := context.WithTimeoutCause(ctx, compactTimeout, ErrTimeout)
		defer cancel()
		if err := r.compactTo(ctx, index); err == nil {
			r.snapshotIndex.Store(applied)
		} else if errors.Is(err, dragonboat.ErrRejected) {
			r.proposeNoop()
		}
	})
	if err != nil {
		r.compacting.Store(false)
	}
}

// compactionIndex returns the index up to which the log should be compacted now, or 0.
func (r *Replica) compactionIndex(applied, retained uint64) (index uint64) {
	cfg, last := &r.host.cfg, r.snapshotIndex.Load()
	if applied == 0 {
		return 0
	}
	if applied > last && applied-last >= cmp.Or(cfg.SnapshotEntries, snapshotEntries) {
		index = applied - min(applied, cmp.Or(cfg.KeptEntries, keptEntries))
	}
	if limit := cfg.logBytes(); retained > limit {
		index = max(index, r.host.logs.log.OlderThan(r.shardID, r.replicaID, limit/4))
	}
	return min(index, applied-1)
}

// logBytes is the size of the log that triggers compaction.
func (c *HostConfig) logBytes() uint64 {
	return min(maxLogBytes, cmp.Or(c.DiskBytes/logShare, maxLogBytes))
}

// keptBytes returns the log size below which a leader postpones compaction for a lagging follower. That is three quarters
// of the size at which the log, now of retained bytes, would reach the disk's reserve.
func (c *HostConfig) keptBytes(retained uint64) uint64 {
	if c.KeptBytes != 0 || c.DiskBytes == 0 {
		return cmp.Or(c.KeptBytes, maxKeptBytes)
	}
	room := retained + c.Budget.Spare()
	return min(max(room/4*3, 2*c.logBytes()), maxKeptBytes)
}

// keepForFollowers lowers the index of a compaction, possibly to 0, if a responsive follower needs the entries and the disk
// has room for them.
func (r *Replica) keepForFollowers(index, retained uint64) uint64 {
	cfg, slowest := &r.host.cfg, r.slowestFollower()
	switch {
	case slowest >= index:
		return index
	case retained >= cfg.keptBytes(retained):
		r.warnOfDroppedLog(retained)
		return index
	case retained > cfg.logBytes():
		// Drop the oldest quarter once the follower has it, so that the log shrinks while the follower catches up.
		if oldest := r.host.logs.log.OlderThan(r.shardID, r.replicaID, retained/4*3); oldest <= slowest {
			return oldest
		}
	}
	return 0
}

func (r *Replica) warnOfDroppedLog(retained uint64) {
	if time.Since(r.droppedLogWarned) < droppedLogInterval {
		return
	}
	r.droppedLogWarned = time.Now()
	r.log.Warn("a follower cannot keep up with the Raft log and needs a new snapshot; add disk space here, speed up its link, or write less",
		slog.Uint64("shard", r.shardID), slog.Uint64("log_bytes", retained))
}

// slowestFollower returns the lowest index that a responsive follower has acknowledged, or the
// highest possible index if this replica has no such follower.
func (r *Replica) slowestFollower() uint64 {
	return r.host.transport.SlowestMatch(r.shardID, r.Serving())
}

// proposeNoop advances the log, because dragonboat compacts only once per applied index. The no-op is a duplicate begin
// entry, which apply ignores. A follower may propose it too: its host's log may be full while the leader's is not.
func (r *Replica) proposeNoop() {
	r.mu.Lock()
	term, led := r.applied.term, r.known.ReplicaID != 0
	r.mu.Unlock()
	if led && term != 0 {
		_, _ = r.nh.Propose(r.session, appendBegin(nil, term), r.host.attemptTimeout()) // best effort: callers retry
	}
}

// compactTo drops the entries up to an index, which has been applied.
func (r *Replica) compactTo(ctx context.Context, index uint64) error {
	_, err := r.nh.SyncRequestSnapshot(ctx, r.shardID, dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionIndex: index})
	if err != nil {
		return fmt.Errorf("cut log of shard %d: %w", r.shardID, err)
	}
	return nil
}

// CompactFirstEntry compacts away the first entry of the log, if it is still there. That makes Raft send a snapshot to a joining
// replica, which must start from one (Host.bypassesSnapshot).
func (r *Replica) CompactFirstEntry(ctx context.Context) error {
	log, err := r.nh.GetLogReader(r.shardID)
	if err != nil {
		return fmt.Errorf("read log of shard %d: %w", r.shardID, err)
	}
	if first, _ := log.GetRange(); first > 1 {
		return nil
	}
	ctx, cancel := r.withAttemptTimeout(ctx)
	defer cancel()
	if err := r.compactTo(ctx, 1); err != nil {
		// Dragonboat records only one snapshot per index, so on an idle shard a retry needs a new entry.
		r.proposeNoop()
		return err
	}
	return poll(ctx, func() bool {
		first, _ := log.GetRange()
		return first > 1
	})
}

// poll waits for a condition that nothing signals.
func poll(ctx context.Context, done func() bool) error {
	for !done() {
		if !timing.Sleep(ctx, pollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

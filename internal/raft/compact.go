package raft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// A replica compacts ("cuts") its log after a number of applied entries, or when the log that the
// host's replicas share exceeds a size. It records a snapshot, which for a state on disk is only an
// index, and drops older entries. The newest stay for slow followers; a follower that needs a
// dropped entry receives the whole state instead. That follower then needs every entry written
// during the transfer, so a leader postpones compaction for a responsive follower, up to a
// second, larger size.

const (
	// snapshotEntries is how many entries lie between two cuts, and keptEntries how many applied ones stay.
	snapshotEntries = 20_000
	keptEntries     = 5_000
	// maxLogBytes is the size of a host's log that triggers compaction; a quarter of it stays. On a
	// small disk the size is one part in logShare.
	maxLogBytes, logShare = 128 << 20, 16
	// maxKeptBytes and keptShare are the same for the size up to which a leader waits for followers.
	maxKeptBytes, keptShare = 2 << 30, 8
	// segmentsPerLog is the number of files that a log has when compaction is due.
	segmentsPerLog = 8
	// compactTimeout bounds a cut, for which the state is fsynced.
	compactTimeout = time.Minute
	// pollInterval lies between two looks at whether the log has been cut.
	pollInterval = 10 * time.Millisecond
)

// maybeCompactLog cuts the log if that is due. It is called every now and then, and does not wait.
// retained is the size of the host's log.
func (r *Replica) maybeCompactLog(retained uint64) {
	applied := r.Applied()
	index := r.compactionIndex(applied, retained)
	if index == 0 || r.slowestFollower() < index && retained < r.host.cfg.keptBytes() {
		return
	}
	if applied <= r.snapshotIndex.Load() {
		r.proposeNoop() // the shard is idle, and the entries that its last cut kept have become old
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

// compactionIndex returns the index up to which the log should be cut now, or 0.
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

// keptBytes is the size of the log up to which leaders wait for followers.
func (c *HostConfig) keptBytes() uint64 {
	return min(maxKeptBytes, cmp.Or(c.KeptBytes, c.DiskBytes/keptShare, maxKeptBytes))
}

// slowestFollower returns the lowest index that a responsive follower has acknowledged, or the
// highest possible index if this replica has no such follower.
func (r *Replica) slowestFollower() uint64 {
	return r.host.inbox.followers.slowest(r.shardID, r.Serving())
}

// proposeNoop adds a no-op entry to the log, because dragonboat cuts a log only once per applied index. The entry begins
// a term that has already begun. A follower may propose it too: its host's log may be full while the leader's is not.
func (r *Replica) proposeNoop() {
	r.mu.Lock()
	term, led := r.applied.term, r.known.ReplicaID != 0
	r.mu.Unlock()
	if led && term != 0 {
		_, _ = r.nh.Propose(r.session, appendBegin(nil, term), r.host.attemptTimeout()) // the next attempt tells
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

// CutLog drops the first entry of this replica's log, unless that is gone already: a replica that
// joins and has nothing can then be given a snapshot alone, as it has to (inbox.needless).
func (r *Replica) CutLog(ctx context.Context) error {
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
		// Dragonboat records no second snapshot of one index, so that a log of which nothing is asked could not be cut any more.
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

package raft

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
)

const (
	// transferTimeout is how long a transfer may receive nothing before it is abandoned.
	transferTimeout = time.Minute
	// A snapshot that did not fit on disk is requested again, in case it has shrunk, after deferPause or after deferFactor
	// times the duration of its transfer, whichever is longer.
	deferPause  = time.Minute
	deferFactor = 20
	// A deferred snapshot counts as fitting only with 1/blockMargin of its size to spare, because files occupy whole disk
	// blocks. Without the margin, a transfer could fail at its last table and be requested again at once.
	blockMargin = 64
)

// intake receives the snapshots of one replica (docs/design/disk-space.md).
type intake struct {
	r     *Replica
	files staging
	log   *slog.Logger
	// recorded is the Raft index of a received snapshot that must still be loaded from its staged tables at startup, or 0.
	recorded uint64
	// busy is set while there is a transfer or deferral for cleanUp to check. cleaning is set while cleanUp runs.
	busy, cleaning atomic.Bool
	// needed is the free space, in bytes, required by the last snapshot that did not fit on disk. neededFor is the applied
	// index at which the replica no longer needs that snapshot.
	needed, neededFor atomic.Uint64
	// offered is the applied index of the last snapshot whose transfer began.
	offered atomic.Uint64

	// turn is a lock that protects the fields below. It is held during disk writes, which sleep in simulations. So it is a
	// channel: a goroutine blocked on a mutex would keep fake time from advancing.
	turn chan struct{}
	// raftID is the only Raft ID whose chunks are accepted.
	raftID uint64
	// current is the snapshot being received, or nil. staged are the complete ones whose receipts dragonboat has accepted.
	current *transfer
	staged  []*transfer
	// expected is how many bytes to reserve for the next transfer: the size of the last snapshot that did not fit, or 0
	// after a success.
	expected uint64
	deferred *deferral
	warned   time.Time
	closed   bool
}

// deferral is a period in which the replica asks for no snapshot.
type deferral struct {
	until time.Time
	// index ends the deferral once it has applied, because the replica has then caught up without the snapshot.
	index uint64
	// fits reports whether the snapshot now fits on disk, which ends the deferral early. It is nil if space was not the problem.
	fits func() bool
}

func newIntake(r *Replica) *intake {
	return &intake{
		r: r, files: r.host.staging(r.shardID, r.replicaID), turn: make(chan struct{}, 1),
		log: r.log.With(slog.Uint64("shard", r.shardID)),
	}
}

func (in *intake) lock() { in.turn <- struct{}{} }

func (in *intake) unlock() {
	in.busy.Store(in.current != nil || len(in.staged) > 0 || in.deferred != nil)
	<-in.turn
}

// accept abandons the incomplete transfer, and sets the Raft ID whose chunks are accepted; 0 for none.
func (in *intake) accept(raftID uint64) {
	in.lock()
	defer in.unlock()
	in.abandon()
	in.raftID = raftID
}

// receive adds a snapshot chunk to the staged tables, and reports whether it was accepted. After the last chunk it
// passes the snapshot's receipt to store, which is dragonboat's chunk handler.
func (in *intake) receive(part raftpb.Chunk, store raftio.ChunkHandler) bool {
	in.lock()
	defer in.unlock()
	if in.closed || part.ReplicaID != in.raftID || part.ChunkId == 0 && !in.begin(part) {
		return false
	}
	t := in.current
	if t == nil || part.Index != t.first.Index || part.From != t.first.From || part.ChunkId != t.next {
		return false
	}
	err := t.add(part)
	if err == nil && !part.IsLastChunk() {
		return true
	}
	if ended := t.end(err); err == nil {
		err = ended
	}
	switch {
	case err != nil:
		in.failed(t, err)
	case t.tables.measuring:
		in.lacksSpace(t)
	default:
		if first, last := t.receiptChunks(); store(first) && store(last) {
			in.current, in.staged, in.expected = nil, append(in.staged, t), 0
			return true
		}
	}
	in.abandon()
	return false
}

// begin starts a snapshot transfer, and abandons any incomplete one. It refuses a snapshot during a deferral, or if an
// equal or newer snapshot is already staged, because Raft may depend on the staged tables.
func (in *intake) begin(part raftpb.Chunk) bool {
	if in.deferred != nil || slices.ContainsFunc(in.staged, func(t *transfer) bool { return t.first.Index >= part.Index }) {
		return false
	}
	in.abandon()
	cfg, prefix := &in.r.host.cfg, in.r.prefix
	part.Data = nil
	t := &transfer{first: part, began: time.Now(), tables: tableWriter{
		files: in.files, format: cfg.DB.TableFormat(), claim: cfg.Budget.Claim(diskspace.SnapshotMargin), receipt: receipt{index: part.Index},
	}}
	// If an earlier attempt measured the snapshot, reserve its whole size now, so that competing shards do not each take
	// part of the free space and all fail.
	if t.tables.claim.Resize(in.expected) == nil {
		t.tables.expected = in.expected
	}
	t.start(prefix)
	in.current = t
	in.offered.Store(part.OnDiskIndex)
	return true
}

// abandon ends the incomplete transfer, if there is one, and deletes its tables.
func (in *intake) abandon() {
	if t := in.current; t != nil {
		_ = t.end(errAbandoned) // its result no longer matters
		in.discard(t)
		in.current = nil
	}
}

func (in *intake) discard(t *transfer) {
	if err := t.tables.discard(); err != nil {
		in.log.Warn("cannot delete the tables of a Raft snapshot; the next start retries", slog.Any("error", err))
	}
}

// failed logs a failed snapshot transfer. A damaged stream may be resent at once; any other error starts a deferral.
func (in *intake) failed(t *transfer, err error) {
	in.limited().Warn("cannot receive a Raft snapshot; retrying", slog.Any("error", err))
	if !errors.Is(err, errBadSnapshot) {
		in.setDeferred(&deferral{until: time.Now().Add(deferPause), index: t.first.OnDiskIndex})
	}
}

// lacksSpace handles a snapshot that did not fit on disk: it records the space needed and starts a deferral.
func (in *intake) lacksSpace(t *transfer) {
	size, claim := t.tables.size, t.tables.claim
	check := func() error {
		defer claim.Release()
		return claim.Resize(size + size/blockMargin)
	}
	if short, ok := errors.AsType[*diskspace.ShortError](check()); ok {
		in.needed.Store(short.Required)
		in.neededFor.Store(t.first.OnDiskIndex)
		in.limited().Warn("not enough disk space for a Raft snapshot; this replica catches up when space is added",
			slog.Uint64("snapshot_bytes", size), slog.Uint64("needed_bytes", short.Required), slog.Uint64("free_bytes", short.Free))
	}
	in.expected = size
	in.setDeferred(&deferral{
		until: time.Now().Add(max(deferPause, deferFactor*time.Since(t.began))),
		index: t.first.OnDiskIndex,
		fits:  func() bool { return check() == nil },
	})
}

// NeededBytes returns the most free space that a replica needs for a snapshot that did not fit, or 0.
func (h *Host) NeededBytes() (needed uint64) {
	for _, r := range h.running() {
		if r.Applied() < r.intake.neededFor.Load() {
			needed = max(needed, r.intake.needed.Load())
		}
	}
	return needed
}

// AwaitsSnapshot reports whether the replica has a leader, but lacks the state of a snapshot that it was offered. The
// snapshot may be in transit, deferred or loading.
func (r *Replica) AwaitsSnapshot() bool {
	return r.Applied() < r.intake.offered.Load() && r.Leader().ReplicaID != 0
}

// limited rate-limits warnings: it returns the real logger once per deferPause, and otherwise a no-op logger.
func (in *intake) limited() *slog.Logger {
	if !in.warned.IsZero() && time.Since(in.warned) < deferPause {
		return slog.New(slog.DiscardHandler)
	}
	in.warned = time.Now()
	return in.log
}

func (in *intake) setDeferred(d *deferral) {
	in.deferred = d
	in.r.host.transport.Mute(in.r.shardID, d != nil)
}

// tick starts cleanUp in the background if it has work.
func (in *intake) tick() {
	if in.busy.Load() && in.cleaning.CompareAndSwap(false, true) {
		_ = in.r.Go(func(context.Context) { // a stopped replica needs no cleanup
			defer in.cleaning.Store(false)
			in.cleanUp()
		})
	}
}

// cleanUp abandons a stalled snapshot transfer, ends a deferral that is over, and deletes the staged tables of
// snapshots that the state has caught up with.
func (in *intake) cleanUp() {
	in.lock()
	defer in.unlock()
	// A stalled transfer is abandoned early if the disk is filling up, to leave room for the log.
	if t := in.current; t != nil {
		if idle := time.Since(t.heard); idle > transferTimeout || idle > LeadershipTick && t.tables.claim.Squeezed() {
			in.abandon()
		}
	}
	applied := in.r.Applied()
	if d := in.deferred; d != nil && (applied >= d.index || time.Now().After(d.until) || d.fits != nil && d.fits()) {
		in.setDeferred(nil)
	}
	// Flush the state before deleting staged tables. Otherwise a crash could revert to an older state that still needs them.
	for len(in.staged) > 0 && applied >= in.staged[0].first.OnDiskIndex && in.syncState() == nil {
		in.discard(in.staged[0])
		in.staged = slices.Delete(in.staged, 0, 1)
	}
}

func (in *intake) syncState() error {
	defer endOnPanic(in.r.fatal, "sync state")
	return in.r.syncer.Sync()
}

// close abandons the incomplete transfer. Staged tables stay for the next start or for Wipe.
func (in *intake) close() {
	in.lock()
	defer in.unlock()
	in.closed = true
	in.abandon()
	in.setDeferred(nil)
	for _, t := range in.staged {
		t.tables.claim.Release()
	}
	in.staged = nil
}

package shard

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// A scoped barrier lets a lease renewal complete without waiting for unrelated commands to apply. See docs/design/renewals.md.

// These bound the cached footprints of unapplied entries. A replica that lags further serves no scoped barriers.
const (
	maxBacklogEntries = 4096
	maxBacklogBytes   = 32 << 20
)

var errBacklogTooLong = errors.New("too many entries wait to be applied")

// backlog caches the footprints of committed entries that are not applied.
type backlog struct {
	mu sync.Mutex
	// entries holds the footprints of consecutive log entries, and bytes is their total size. Both are protected by mu.
	entries []*footprint
	bytes   int
}

// trim frees the footprints of applied entries. It does nothing if the cache is in use, because it must not block apply.
func (b *backlog) trim(r *raft.Replica) {
	if b.mu.TryLock() {
		defer b.mu.Unlock()
		if len(b.entries) > 0 {
			b.trimLocked(r.Applied())
		}
	}
}

func (b *backlog) trimLocked(applied uint64) {
	for len(b.entries) > 0 && b.entries[0].index <= applied {
		b.bytes -= b.entries[0].bytes
		b.entries[0], b.entries = nil, b.entries[1:]
	}
}

// lastConflict returns the last unapplied entry up to a committed index that conflicts with s, or 0.
func (b *backlog) lastConflict(r *raft.Replica, upTo uint64, s *Scope) (index uint64, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	applied := r.Applied()
	b.trimLocked(applied)
	for next := applied + 1 + uint64(len(b.entries)); next <= upTo; next++ {
		if upTo-applied > maxBacklogEntries || b.bytes > maxBacklogBytes {
			return 0, errBacklogTooLong
		}
		f, err := readFootprint(r, next)
		if err != nil {
			return 0, err
		}
		b.entries, b.bytes = append(b.entries, f), b.bytes+f.bytes
	}
	for _, f := range slices.Backward(b.entries) {
		if f.index <= upTo && f.conflicts(s) {
			return f.index, nil
		}
	}
	return 0, nil
}

// CommitBound confirms leadership without waiting for apply, and returns the index for AwaitScope. See Replica.CommitBound.
func (d *Data) CommitBound(ctx context.Context) (index uint64, err error) {
	return d.replica.CommitBound(ctx)
}

// AwaitScope completes a scoped barrier: it waits until this replica has applied the entries up to a leader's
// CommitBound that conflict with s. After an error the caller needs an ordinary barrier.
func (d *Data) AwaitScope(ctx context.Context, bound uint64, s *Scope) error {
	if err := d.replica.AwaitCommitted(ctx, bound); err != nil {
		return err
	}
	index, err := d.backlog.lastConflict(d.replica, bound, s)
	if err == nil {
		err = d.replica.AwaitApplied(ctx, index)
	}
	switch {
	case err != nil:
		return err
	case d.paused():
		return ErrFrozen
	case d.transactions.Ends(s.Lease), len(s.Key) > 0 && d.store.HeldFrom(keys.Point(s.Key)) != math.MaxInt64:
		return errLocked // a prepared transaction locks the lease or key, and may have committed without showing in any footprint
	}
	return nil
}

// PendingRegistrations returns the shards whose registration for a lease is committed but not yet applied, as far as
// AwaitScope has scanned the log. Call RegisteredShards afterwards for the applied registrations.
func (d *Data) PendingRegistrations(id int64) (shards []uint64) {
	d.backlog.mu.Lock()
	defer d.backlog.mu.Unlock()
	d.backlog.trimLocked(d.replica.Applied())
	for _, f := range d.backlog.entries {
		shards = append(shards, f.registered[id]...)
	}
	return shards
}

// confirmLease is a read barrier for a caller that reads only one lease's record and the auth epoch barrier.
func (d *Data) confirmLease(ctx context.Context, id int64) error {
	return Hedge(ctx, d.confirmServing, func(ctx context.Context) error {
		bound, err := d.CommitBound(ctx)
		if err != nil {
			return err
		}
		return d.AwaitScope(ctx, bound, &Scope{Lease: id})
	})
}

package mvcc

import (
	"bytes"
	"context"
	"fmt"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
)

// exportStep is how many versions an export reads before it reopens its iterators, which would
// otherwise keep Pebble from freeing old tables.
const exportStep = 10_000

// Export copies a live store for a split or merge: first its keys, then its history in rounds. It keeps CompactPhysically from
// removing versions that it has yet to read. It is not safe for concurrent use.
//
// Its methods return ErrReplaced if a snapshot has replaced the store; what they emitted is then invalid.
type Export struct {
	v *View
	// compact is the compaction revision, at which the exported history begins. next is the first revision not yet exported.
	compact, next int64
	// byKey is the first sub-revision that the export assigns to the deletions of a lease's keys. All shards number those
	// from PlaceByKey, so each source of a merge moves them to a range of its own, to avoid collisions.
	byKey uint32
}

// Export begins an export. count is the number of source stores, and index this store's position in their key order.
func (s *Store) Export(index, count int) *Export {
	v := s.View()
	return &Export{v: v, compact: v.compact, next: max(v.compact, 0), byKey: PlaceByKey + uint32(index)*(PlaceByKey/uint32(count))}
}

// Close ends the export.
func (e *Export) Close() { e.v.Close() }

// Compacted returns the store's compaction revision when the export began.
func (e *Export) Compacted() int64 { return e.compact }

// Err returns ErrReplaced if a snapshot has replaced the store since the export began.
func (e *Export) Err() error { return e.v.checkReplaced(nil) }

// Keys emits each key's version as of the compaction revision, unless that version is a tombstone or was written in that very
// revision. History emits all later changes. base is the revision of the newest compacted change, which the copy may lack.
func (e *Export) Keys(ctx context.Context, emit func(*reshardcmd.Version) error) (base int64, err error) {
	compact := e.compact
	for from, n := []byte(nil), exportStep; n == exportStep && compact > 0; {
		n = 0
		var failed error
		err := e.v.eachPastOrDead(ctx, keys.Span{Start: from}, compact, func(v *version) bool {
			if !v.dead && v.mod < compact {
				copied := exported(v)
				copied.Compacted = true
				failed = emit(copied)
			}
			n++
			if n == exportStep {
				from = keys.Next(v.key)
			}
			return failed == nil && n < exportStep
		})
		if failed != nil {
			return 0, failed
		}
		if err != nil {
			return 0, e.v.checkReplaced(err)
		}
	}
	return e.v.st.base, e.Err()
}

// History emits the changes that no earlier call has emitted. It stops at the revision that is resolved for all keys,
// including locked ones (Store.ResolvedOf).
func (e *Export) History(ctx context.Context, emit func(*reshardcmd.Version) error) error {
	for end := e.v.s.ResolvedOf(); e.next <= end; {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := e.v.checkReplaced(e.step(end, emit)); err != nil {
			return err
		}
	}
	// Switch to a newer view if possible, so that CompactPhysically can remove the history that is already exported.
	now := e.v.s.View()
	if now.compact <= e.next && now.st.generation == e.v.st.generation {
		e.v, now = now, e.v
	}
	now.Close()
	return e.Err()
}

// step emits whole revisions, up to revision end or about exportStep changes.
func (e *Export) step(end int64, emit func(*reshardcmd.Version) error) (err error) {
	var journaled []*reshardcmd.Version
	scan := journalScan{from: e.next, to: end, maxWork: exportStep / journalPerRecord}
	err = e.v.s.state.Load().journal.scan(&scan, func(c *journalChange) bool {
		journaled = append(journaled, exported(c.version()))
		return true
	})
	if err != nil {
		return err
	}
	emitBelow := func(rev int64) (err error) {
		for ; err == nil && len(journaled) > 0 && journaled[0].GetRevision() < rev; journaled = journaled[1:] {
			err = emit(journaled[0])
		}
		return err
	}
	err = e.stepRecords(scan.from-1, func(v *version) error {
		if err := emitBelow(v.mod); err != nil || len(journaled) > 0 && journaled[0].GetRevision() == v.mod {
			return err // a promoted creation is in both the journal and the history index; emit it once
		}
		return emit(exported(v))
	})
	if err != nil {
		return err
	}
	return emitBelow(e.next)
}

// stepRecords is the part of step that reads the history index. It advances e.next.
func (e *Export) stepRecords(end int64, emit func(*version) error) (err error) {
	r := &e.v.reader
	h, err := openHistory(r.db, r.layout, stamp{rev: e.next}, end)
	if err != nil {
		return err
	}
	defer func() { err = closeAfter(h, err) }()
	versions, err := r.db.NewIter(r.layout.versionBounds())
	if err != nil {
		return fmt.Errorf("read versions: %w", err)
	}
	defer func() { err = closeAfter(versions, err) }()
	rev, byKey := int64(0), e.byKey
	for n := 0; h.next(); n++ {
		if h.at.rev != rev {
			if n >= exportStep {
				e.next = h.at.rev
				return nil
			}
			rev, byKey = h.at.rev, e.byKey
		}
		r.buf = r.layout.appendVersion(r.buf[:0], h.key, h.at.rev, h.at.sub)
		v, err := soughtVersion(versions, versions.SeekPrefixGE(r.buf), h.key, r.buf)
		if err != nil {
			return fmt.Errorf("read %q at %d: %w", h.key, rev, err)
		}
		// Every shard deletes a lease's keys at the same sub-revisions. Renumber them to keep them unique in a merge.
		if v.sub >= PlaceByKey {
			v.sub = byKey
			byKey++
		}
		if err := emit(&v); err != nil {
			return err
		}
	}
	e.next = end + 1
	return h.err
}

// exported returns a deep copy of a version in the export format.
func exported(v *version) *reshardcmd.Version {
	return &reshardcmd.Version{
		Key: bytes.Clone(v.key), Value: bytes.Clone(v.value), Revision: v.mod, SubRevision: v.sub,
		CreateRevision: v.create, Version: v.version, Lease: v.lease, Deleted: v.dead,
	}
}

// Import writes exported versions into a store that has no readers yet. It retains their long values.
func (w *Writer) Import(versions []*reshardcmd.Version) error {
	for _, v := range versions {
		h := header{
			mod: v.GetRevision(), sub: v.GetSubRevision(), create: v.GetCreateRevision(), version: v.GetVersion(),
			lease: v.GetLease(), dead: v.GetDeleted(),
		}
		it, old := w.newVersion(h, v.GetKey(), v.GetValue(), inlineValue), w.get(v.GetKey())
		if !v.GetCompacted() {
			w.addToHistory(it)
		}
		if err := w.storeVersion(it); err != nil {
			return fmt.Errorf("import %q at %d: %w", it.key(), it.mod, err)
		}
		w.rev, w.top, w.changed = max(w.rev, it.mod), max(w.top, it.mod), true
		w.pending.changes = append(w.pending.changes, change{it: it, prev: old})
		w.added += it.bytes()
		if old != nil || !it.dead {
			w.index(it, old)
		}
		if old != nil && old.lease != 0 {
			w.leases.Detach(old.lease, it.key())
		}
		if it.lease != 0 {
			w.leases.Attach(it.lease, it.key())
		}
	}
	w.endRun()
	return nil
}

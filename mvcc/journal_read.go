package mvcc

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/tidwall/btree"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// journal reads the short-lived keys of one state. It is immutable once published.
type journal struct {
	db     *pebble.DB
	layout layout
	// cur has the state's current keys.
	cur *tree
	// last is the revision of the newest change, and sealed that of the newest in a sealed segment. 0 means none.
	last, sealed int64
	// promoted is a revision up to which no key is young.
	promoted int64
	// open has the keys that changed in the open segment. aged has the keys that were still young when their segment was
	// sealed; some may have been deleted or promoted since.
	open, aged *keySet
}

// young reports whether a current version is stored only in the journal. If so, the item has its value.
func (j *journal) young(it *item) bool { return it.journaled && it.mod > j.promoted }

// youngIn returns the young keys in a span.
func (j *journal) youngIn(span keys.Span) (young []*item) {
	if j.last == 0 {
		return nil
	}
	var probe probe
	var hint btree.PathHint
	for _, set := range []*keySet{j.aged, j.open} {
		set.Ascend(span.Start, func(key []byte) bool {
			if !span.Contains(key) {
				return false
			}
			if it, ok := j.cur.GetHint(probe.of(key), &hint); ok && j.young(it) && (it.mod <= j.sealed) == (set == j.aged) {
				young = append(young, it)
			}
			return true
		})
	}
	return young
}

// deletedAfter returns the versions in a span that were live at rev, and whose deletion is in the journal.
func (r *reader) deletedAfter(ctx context.Context, span keys.Span, rev int64) (deleted []*item, err error) {
	if rev >= r.journal.last {
		return nil, nil
	}
	err = r.scanJournal(ctx, r.journal.deletionsAfter(span, rev), func(c *journalChange) bool {
		if c.create <= rev {
			deleted = append(deleted, c.created().item())
		}
		return true
	})
	return deleted, err
}

// deletionsAfter returns a journal scan that finds the later deletions of keys that were live at rev. The scan needs
// only two segments: a key that outlives the segment after its own is promoted, and its deletion is not journaled.
func (j *journal) deletionsAfter(span keys.Span, rev int64) *journalScan {
	return &journalScan{span: span, from: min(rev, j.last) + 1, to: j.last, maxSegments: 2}
}

// journaledAt returns the versions in a span that were live at rev and were not promoted.
func (r *reader) journaledAt(ctx context.Context, span keys.Span, rev int64) ([]*item, error) {
	deleted, err := r.deletedAfter(ctx, span, rev)
	return append(deleted, slices.DeleteFunc(r.journal.youngIn(span), func(it *item) bool { return it.mod > rev })...), err
}

const (
	// journalPerRecord is how many journal changes cost as much to read as one version record.
	journalPerRecord = 4
	// indexWork is the cost of one lookup in a segment's index, relative to reading one journal change.
	indexWork = 64
)

// journalScan selects the changes of a span between two revisions, inclusive.
type journalScan struct {
	span keys.Span
	// from and to are the revisions left to scan. The scan advances from, and is complete once from > to.
	from, to int64
	// The scan stops after maxSegments segments or maxWork examined changes; 0 means no limit. work counts those changes.
	maxSegments, maxWork, work int
	// pause, unless nil, is called after each block. Its error ends the scan.
	pause func() error
}

func (s *journalScan) spent() bool { return s.maxWork > 0 && s.work >= s.maxWork }

// scan calls fn with each selected change in order, and stops after a change for which it returns false. The change is
// valid during the call.
func (j *journal) scan(s *journalScan, fn func(*journalChange) bool) error {
	if j.last > 0 && !s.span.Empty() {
		for segments := 0; s.from <= min(s.to, j.last); segments++ {
			if segments > 0 && (segments == s.maxSegments || s.spent()) {
				return nil
			}
			end, matches, err := j.segment(s.from, s.span)
			if err != nil {
				return err
			}
			end, s.work = min(end, s.to), s.work+indexWork
			if matches {
				if all, err := j.scanBlocks(s, end, fn); !all {
					return err
				}
			}
			s.from = end + 1
		}
	}
	s.from = max(s.from, s.to+1)
	return nil
}

// scanJournal is journal.scan for a request. It stops if ctx is done, and a long scan takes a slot in the CPU budget.
func (r *reader) scanJournal(ctx context.Context, s *journalScan, fn func(*journalChange) bool) error {
	if r.turn == (budget.Grant{}) {
		defer func() {
			r.turn.Release()
			r.turn = budget.Grant{}
		}()
	}
	counted := 0
	s.pause = func() error {
		if s.work-counted < ctxInterval {
			return nil
		}
		counted += ctxInterval
		return r.scanned(ctx)
	}
	return r.journal.scan(s, fn)
}

// scanBlocks calls fn for the selected changes up to revision end, without using segment indexes. all is false if it stops early.
func (j *journal) scanBlocks(s *journalScan, end int64, fn func(*journalChange) bool) (all bool, _ error) {
	iter, err := j.db.NewIter(j.layout.journalBounds(journalBlocks, s.from))
	if err != nil {
		return false, err
	}
	stopped := false
	visit := func(c *journalChange) bool {
		if s.from <= c.rev && c.rev <= end {
			s.from, s.work = c.rev+1, s.work+1
			stopped = s.span.Contains(c.key) && !fn(c) || s.spent()
		}
		return !stopped && c.rev < end
	}
	for more := iter.First(); more; more = more && iter.Next() {
		if more, err = eachInBlock(iter, visit); more && s.pause != nil {
			err = s.pause()
			more = err == nil
		}
	}
	err = closeAfter(iter, cmp.Or(err, iter.Error()))
	return !stopped && err == nil, err
}

// segment finds the first segment that ends at or after rev. It returns its last revision, and whether it has a key in span.
func (j *journal) segment(rev int64, span keys.Span) (end int64, matches bool, err error) {
	if rev <= j.sealed && j.sealed > 0 {
		// Fall back to the open segment if there is no index: CompactPhysically has then removed the sealed segments, so no reader needs them.
		if end, matches, err = j.sealedSegment(rev, span); err != nil || end != 0 && end <= j.sealed {
			return end, matches, err
		}
	}
	j.open.Ascend(span.Start, func(key []byte) bool {
		matches = span.Contains(key)
		return false
	})
	return j.last, matches, nil
}

// sealedSegment uses the stored indexes to find the first sealed segment that ends at or after rev. It returns the
// segment's last revision, or 0 if there is none, and whether the segment has a key in span.
func (j *journal) sealedSegment(rev int64, span keys.Span) (end int64, matches bool, err error) {
	iter, err := j.db.NewIter(j.layout.journalBounds(journalIndex, rev))
	if err != nil {
		return 0, false, err
	}
	defer func() { err = closeAfter(iter, err) }()
	if !iter.First() {
		return 0, false, iter.Error()
	}
	if end, err = j.layout.journalRev(iter.Key()); err != nil {
		return 0, false, err
	}
	head := j.layout.journalKey(journalIndex, end)
	if !iter.SeekGE(slices.Concat(head, span.Start)) || !bytes.HasPrefix(iter.Key(), head) {
		return end, false, iter.Error()
	}
	// An index record is a sorted list of keys, stored under its highest key. So the list found has a key at or after span.Start.
	list, err := iter.ValueAndErr()
	for err == nil {
		var key []byte
		if key, list, err = cutSized(list); err == nil && bytes.Compare(key, span.Start) >= 0 {
			return end, span.Contains(key), nil
		}
	}
	return 0, false, err
}

// revsUpTo returns the newest journaled revisions at or below rev, in ascending order. They all come from one block.
func (j *journal) revsUpTo(rev int64) (revs []int64, err error) {
	rev = min(rev, j.last)
	if rev <= 0 {
		return nil, nil
	}
	iter, err := j.db.NewIter(j.layout.journalBounds(journalBlocks, 0))
	if err != nil {
		return nil, err
	}
	defer func() { err = closeAfter(iter, err) }()
	for ok := iter.SeekGE(j.layout.journalKey(journalBlocks, rev)); ok && err == nil; ok = len(revs) == 0 && iter.Prev() {
		_, err = eachInBlock(iter, func(c *journalChange) bool {
			if c.rev <= rev {
				revs = append(revs, c.rev)
			}
			return c.rev < rev
		})
	}
	return revs, cmp.Or(err, iter.Error())
}

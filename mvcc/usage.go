package mvcc

import (
	"bytes"
	"fmt"

	"github.com/tidwall/btree"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// One step of ScanSizes ends after this many versions or bytes.
const (
	sizeStepCount = 2048
	sizeStepBytes = 1 << 20
)

// ScanSizes calls visit with the logical size of each stored version in a span. The key is valid during the call.
// It calls pause after each short step, and stops at its error. It pins nothing during a pause, so it does not delay
// CompactPhysically, and may miss or repeat a version that changes meanwhile. It fails with ErrReplaced after a reload.
func (s *Store) ScanSizes(span keys.Span, visit func(key []byte, size int64, live bool), pause func() error) error {
	first := s.state.Load()
	scan := sizeScan{
		span: span, visit: visit, nextKey: span.Start, nextRecord: s.layout.appendVersions(nil, span.Start),
		journal: journalScan{span: span, to: first.journal.last, maxWork: sizeStepCount},
	}
	for _, step := range []func(*View) (bool, error){scan.current, scan.superseded, scan.journaled} {
		for more := true; more; {
			var err error
			v := s.View()
			more, err = step(v)
			v.Close()
			if s.generation.Load() != first.generation {
				return ErrReplaced
			}
			if err != nil {
				return fmt.Errorf("scan sizes: %w", err)
			}
			if err := pause(); err != nil {
				return err
			}
		}
	}
	return nil
}

// sizeScan is the position of ScanSizes in its three passes. Each method takes one step of a pass.
type sizeScan struct {
	span                keys.Span
	visit               func(key []byte, size int64, live bool)
	nextKey, nextRecord []byte
	journal             journalScan
}

func (s *sizeScan) current(v *View) (more bool, _ error) {
	left := sizeStepCount
	v.ascend(keys.Span{Start: s.nextKey, End: s.span.End}, func(it *item) bool {
		s.nextKey, more = it.key(), left == 0
		if !more {
			s.visit(it.key(), it.bytes(), true)
		}
		left--
		return !more
	})
	return more, nil
}

func (s *sizeScan) superseded(v *View) (more bool, err error) {
	iter, err := v.db.NewIter(v.layout.spanBounds(s.span))
	if err != nil {
		return false, err
	}
	defer func() { err = closeAfter(iter, err) }()
	var probe probe
	var key []byte
	var hint btree.PathHint
	left := stepBudget{sizeStepCount, sizeStepBytes}
	for ok := iter.SeekGE(s.nextRecord); ok; ok = iter.Next() {
		if left.spent() {
			s.nextRecord = bytes.Clone(iter.Key())
			return true, nil
		}
		var at stamp
		if key, _, at, err = v.layout.splitVersion(key[:0], iter.Key()); err != nil {
			return false, err
		}
		stored, err := readVersion(iter, key, at)
		if err != nil {
			return false, err
		}
		left.count, left.bytes = left.count-1, left.bytes-len(key)-recordLen(&stored.header)
		if stored.dead && at.rev <= v.compact {
			continue // as in Size
		}
		if it, ok := v.cur.GetHint(probe.of(key), &hint); at.rev <= v.rev && (!ok || it.stamp() != at) {
			s.visit(key, stored.bytes(), false)
		}
	}
	return false, iter.Error()
}

// journaled counts a creation with its deletion. Any other creation is current or has been promoted.
func (s *sizeScan) journaled(v *View) (more bool, _ error) {
	s.journal.from, s.journal.work = max(s.journal.from, v.compact), 0
	err := v.journal.scan(&s.journal, func(c *journalChange) bool {
		if c.deletes() && c.rev > v.compact {
			s.visit(c.key, c.created().bytes(), false)
			s.visit(c.key, c.version().bytes(), false)
		}
		return true
	})
	return s.journal.from <= s.journal.to, err
}

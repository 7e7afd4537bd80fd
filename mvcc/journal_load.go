package mvcc

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// loadJournal adds the young keys to st's tree, and restores the open segment.
func (s *Store) loadJournal(st *state) error {
	t := journalTail{db: s.db, layout: s.layout, open: newKeySet(), aged: newKeySet()}
	var promoted int64
	if err := readMeta(s.db, s.layout.meta(metaJournal), &promoted, &t.sealed); err != nil {
		return err
	}
	undeleted, err := t.replay(promoted + 1)
	if err != nil {
		return fmt.Errorf("load journal: %w", err)
	}
	t.last = max(t.last, t.sealed)
	if t.last > st.rev {
		return fmt.Errorf("load journal: revision %d above %d: %w", t.last, st.rev, ErrCorrupt)
	}
	for _, rev := range slices.Sorted(maps.Keys(undeleted)) {
		it := undeleted[rev]
		stored, err := s.hasVersion(it)
		if err != nil {
			return err
		}
		if stored || rev <= st.compact {
			continue
		}
		if _, exists := st.cur.Set(it); exists {
			return fmt.Errorf("load journal: key %q is created at %d while it exists: %w", it.key(), rev, ErrCorrupt)
		}
		st.live += it.bytes()
		if rev <= t.sealed {
			t.aged.Set(it.key())
		}
	}
	s.tail, st.journal = t, t.published(st.cur)
	return nil
}

// replay rebuilds the open segment's state by reading the journal, starting at a segment's first revision. It returns
// the versions that were created and not deleted in those blocks, by create revision.
func (t *journalTail) replay(from int64) (undeleted map[int64]*item, err error) {
	iter, err := t.db.NewIter(t.layout.journalBounds(journalBlocks, from))
	if err != nil {
		return nil, err
	}
	defer func() { err = closeAfter(iter, err) }()
	undeleted = make(map[int64]*item)
	for ok := iter.First(); ok; ok = iter.Next() {
		_, err := eachInBlock(iter, func(c *journalChange) bool {
			t.last = c.rev
			if c.rev > t.sealed {
				t.addKey(c.key)
			}
			delete(undeleted, c.create)
			if !c.deletes() {
				undeleted[c.rev] = c.created().item()
			}
			return true
		})
		if err != nil {
			return nil, err
		}
		if value := iter.LazyValue(); t.last > t.sealed {
			t.bytes += value.Len() + blockOverhead
		}
	}
	return undeleted, iter.Error()
}

// hasVersion reports whether a version has a record in spaceVersions, outside the journal.
func (s *Store) hasVersion(it *item) (bool, error) {
	_, closer, err := s.db.Get(s.layout.appendVersion(nil, it.key(), it.mod, it.sub))
	if errors.Is(err, pebble.ErrNotFound) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read %q at %d: %w", it.key(), it.mod, err)
	}
	return true, closer.Close()
}

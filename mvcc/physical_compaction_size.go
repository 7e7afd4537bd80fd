package mvcc

// Tombstones at the compaction revision must stay for a watch from that revision, but do not count toward the store's size.
// Only a compaction of a later revision removes them, and that takes a write. If they counted, deleting keys with
// small values would leave the store at its quota, with every write rejected.

// loadFreed sets the compactor's progress during a load. records is the logical size of the tombstone records at done.rev.
func (s *Store) loadFreed(st *state, done physicallyCompacted, records int64) error {
	journaled, err := s.journaledTombstones(st.journal, done.rev)
	if err != nil {
		return err
	}
	w := &s.compactor
	w.kept = records + journaled
	w.freed.Store(done.removed + w.kept)
	w.load(done)
	return nil
}

// journaledTombstones returns the logical size of the journal's tombstones at revision rev. s.compactor.mu must be held, except
// during a load.
func (s *Store) journaledTombstones(j *journal, rev int64) (bytes int64, _ error) {
	if rev < max(s.compactor.journalDone, 1) {
		return 0, nil // a later compaction has removed them
	}
	err := j.scan(&journalScan{from: rev, to: rev}, func(c *journalChange) bool {
		if c.deletes() {
			bytes += c.version().bytes()
		}
		return true
	})
	return bytes, err
}

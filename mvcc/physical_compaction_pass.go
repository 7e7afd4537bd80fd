package mvcc

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// passSteps limits the history-reading steps of one pass. Longer passes seek each key less often, but free space later.
	passSteps = 32
	// maxCompactionBytes bounds the Pebble batch of one pass. Each deletion contains a key, so long keys make the batch large.
	maxCompactionBytes = 4 << 20
	// maxStepBytes bounds the bytes that one physical compaction step reads. It applies separately to history entries and to versions.
	maxStepBytes = 16 << 20
)

// compactionPass physically compacts the oldest part of the history. It first collects the keys that changed there, and then visits
// their versions in key order. It holds no iterator between steps; only CompactPhysically changes the records up to its bound.
//
// Invariant: a history entry is deleted in the same batch as the versions that its changes make superfluous. A
// version that outlived the entry would never be found again, and would revive its key once a later tombstone is physically compacted.
type compactionPass struct {
	s     *Store
	bound int64
	batch *pebble.Batch
	erase eraser

	// next is the stamp after the last collected change. last is set once all changes up to bound are collected.
	next stamp
	last bool
	// steps counts the steps that have read history. size estimates the bytes of the pass's deletions, at two storage keys per key.
	steps, size int
	// index maps a key to its position in keys. It is nil once the keys are complete and sorted.
	index map[string]int
	// keys are the keys that are left to visit.
	keys []changedKey
	// resume is the storage key at which the visit of keys[0] continues, or nil if it has not started.
	resume []byte

	// removed is the logical size of the deleted versions, and versions their number.
	removed, versions int64
	// key, newest and oldest are buffers for the visited key and two of its storage keys.
	key, newest, oldest []byte
}

// changedKey summarizes the changes of one key within a pass.
type changedKey struct {
	key            string
	oldest, newest stamp
	// unseen counts the changes whose versions have not been visited.
	unseen int
}

// stepBudget is the number of records and bytes that a step may still read.
type stepBudget struct{ count, bytes int }

func (b *stepBudget) spent() bool { return b.count <= 0 || b.bytes <= 0 }

func newCompactionPass(s *Store, from stamp, bound int64) *compactionPass {
	batch := s.db.NewBatch()
	return &compactionPass{s: s, bound: bound, batch: batch, erase: eraser{batch: batch}, next: from, index: make(map[string]int)}
}

// step continues the pass and reports whether its batch is complete.
func (p *compactionPass) step(limit int) (complete bool, err error) {
	if p.index != nil {
		if err := p.collect(limit); err != nil || !p.last && !p.full(limit) {
			return false, err
		}
		if err := p.erase.flush(); err != nil {
			return false, err
		}
		p.index = nil
		slices.SortFunc(p.keys, func(a, b changedKey) int { return cmp.Compare(a.key, b.key) })
	}
	iter, err := p.s.db.NewIter(p.s.layout.versionBounds())
	if err != nil {
		return false, err
	}
	err = closeAfter(iter, p.visit(iter, limit))
	return len(p.keys) == 0, err
}

// full reports whether the pass must not take another history entry.
func (p *compactionPass) full(limit int) bool {
	return p.steps >= passSteps || len(p.keys) >= limit || p.size >= maxCompactionBytes
}

// collect reads one step's worth of whole history entries, and deletes those below the bound.
func (p *compactionPass) collect(limit int) (err error) {
	h, err := openHistory(p.s.db, p.s.layout, p.next, p.bound)
	if err != nil {
		return err
	}
	defer func() { err = closeAfter(h, err) }()
	budget := stepBudget{limit, maxStepBytes}
	for inEntry := false; h.next(); inEntry = h.left > 0 {
		if !inEntry && (budget.spent() || p.full(limit)) {
			p.steps++
			return nil
		}
		if !inEntry && h.at.rev < p.bound {
			p.erase.add(h.iter.Key())
		}
		budget.count--
		budget.bytes -= len(h.key)
		i, ok := p.index[string(h.key)]
		if !ok {
			i = len(p.keys)
			p.keys = append(p.keys, changedKey{key: string(h.key), oldest: h.at})
			p.index[p.keys[i].key] = i
			p.size += 2 * p.s.layout.versionLen(h.key)
		}
		p.keys[i].newest = h.at
		p.keys[i].unseen++
		p.next = h.at.next()
	}
	p.last = h.err == nil
	return h.err
}

// visit reads one step's worth of versions.
func (p *compactionPass) visit(iter *pebble.Iterator, limit int) error {
	versions, budget := newForward(iter), stepBudget{limit, maxStepBytes}
	for len(p.keys) > 0 && !budget.spent() {
		if err := p.visitKey(&versions, &p.keys[0], &budget); err != nil {
			return fmt.Errorf("key %q: %w", p.key, err)
		}
		if p.resume == nil {
			p.keys = p.keys[1:]
			if err := p.erase.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// visitKey deletes a key's superfluous versions. It visits the versions written by the pass's changes, newest first, and then
// their predecessor; earlier passes have removed anything older. If the budget runs out, it saves its position in p.resume.
func (p *compactionPass) visitKey(versions *forward, c *changedKey, budget *stepBudget) error {
	p.key = append(p.key[:0], c.key...)
	p.newest = p.s.layout.appendVersion(p.newest[:0], p.key, c.newest.rev, c.newest.sub)
	p.oldest = p.s.layout.appendVersion(p.oldest[:0], p.key, c.oldest.rev, c.oldest.sub)
	from, head := p.newest, p.newest[:len(p.newest)-stampLen]
	if p.resume != nil {
		from, p.resume = p.resume, nil
	}
	ok := moveTo(versions, from) && bytes.Equal(versions.Key(), from)
	for ; ok && bytes.Compare(versions.Key(), p.oldest) <= 0; ok = versions.Next() {
		if budget.spent() {
			p.resume = bytes.Clone(versions.Key())
			return nil
		}
		budget.count--
		c.unseen--
		v, err := p.visitVersion(versions, c, budget)
		if err != nil {
			return err
		}
		if c.unseen > 0 || !bytes.Equal(versions.Key(), p.oldest) {
			continue
		}
		// Also visit the version just before the pass's oldest change. Skip this if the change created the key: any earlier
		// version is then a tombstone, which an earlier pass has handled.
		if v.version != 1 && versions.Next() && bytes.HasPrefix(versions.Key(), head) {
			_, err = p.visitVersion(versions, c, budget)
		}
		return cmp.Or(err, versions.Error())
	}
	return cmp.Or(versions.Error(), fmt.Errorf("a version from revision %d to %d is missing: %w", c.oldest.rev, c.newest.rev, ErrCorrupt))
}

// visitVersion returns the iterator's current version, and deletes it if it is superfluous.
func (p *compactionPass) visitVersion(versions *forward, c *changedKey, budget *stepBudget) (version, error) {
	k := versions.Key()
	if len(k) != len(p.newest) {
		return version{}, fmt.Errorf("split version key %x: %w", k, ErrCorrupt)
	}
	at := stampDesc(k[len(k)-stampLen:])
	v, err := readVersion(versions.Iterator, p.key, at)
	if err != nil {
		return v, err
	}
	budget.bytes -= len(k) + recordLen(&v.header)
	if at.rev < p.bound && (v.dead || at != c.newest) {
		p.removed += v.bytes()
		p.versions++
		p.erase.add(k)
	}
	return v, nil
}

// moveTo advances the iterator to a version of another key. It seeks instead of calling Next if the iterator has been
// skipping many deleted records. Next skips a key's already physically compacted versions one by one, so physically compacting a busy lock's history
// would otherwise take quadratic time.
func moveTo(versions *forward, version []byte) bool {
	stats := versions.Stats()
	moves := stats.ForwardStepCount[pebble.InterfaceCall] + stats.ForwardSeekCount[pebble.InterfaceCall]
	if stats.InternalStats.PointCount > uint64(2*moves) {
		return versions.SeekGE(version)
	}
	return versions.to(version)
}

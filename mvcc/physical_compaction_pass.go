package mvcc

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// partSteps limits the history-reading steps of one part. Longer parts delete more adjacent records at once, but free space later.
	partSteps = 32
	// maxCompactionBytes bounds the Pebble batch of one part. Each deletion contains a key, so long keys make the batch large.
	maxCompactionBytes = 4 << 20
	// maxStepBytes bounds the bytes that one physical compaction step reads. It applies separately to history entries and to versions.
	maxStepBytes = 16 << 20
	// A pass may have one key in passShare of the store's current keys, in at most maxParts parts. Scattered keys make each
	// pass read most of the store's blocks, so passes of a fixed size would take quadratic time.
	passShare = 4
	maxParts  = 32
)

// compactionPass physically compacts the oldest stretch of the history. It first collects the keys that changed there, and then visits
// their versions in key order. It holds no iterator between steps; only CompactPhysically changes the records up to its bound.
type compactionPass struct {
	s     *Store
	bound int64
	// parts are the uncommitted parts, oldest first.
	parts []*passPart
	// last is set once all changes up to bound are collected.
	last bool
	// index maps a key of the newest part to its position in keys. It is nil once the keys are complete and sorted.
	index map[string]int
	// keys are the keys that are left to visit, once for each part that has them.
	keys []changedKey
	// resume is the storage key at which the visit of keys[0] continues, or nil if it has not started.
	resume []byte

	// key, newest and oldest are buffers for the visited key and two of its storage keys.
	key, newest, oldest []byte
}

// passPart is one batch of a pass, with the deletions for consecutive entries of the history.
//
// Invariant: a history entry is deleted in the same batch as the versions that its changes make superfluous. A
// version that outlived the entry would never be found again, and would revive its key once a later tombstone is physically compacted.
type passPart struct {
	erase eraser
	// next is the stamp after the last collected change.
	next stamp
	// steps counts the steps that have read history. size estimates the bytes of the deletions, at two storage keys per key.
	steps, size int
	// removed is the logical size of the deleted versions, and versions their number.
	removed, versions int64
	// kept is the logical size of the tombstones at the bound, which stay.
	kept int64
}

// changedKey summarizes the changes of one key within a part.
type changedKey struct {
	key            string
	part           *passPart
	oldest, newest stamp
	// unseen counts the changes whose versions have not been visited.
	unseen int
}

// stepBudget is the number of records and bytes that a step may still read.
type stepBudget struct{ count, bytes int }

func (b *stepBudget) spent() bool { return b.count <= 0 || b.bytes <= 0 }

func newCompactionPass(s *Store, from stamp, bound int64) *compactionPass {
	p := &compactionPass{s: s, bound: bound, index: make(map[string]int)}
	p.addPart(from)
	return p
}

func (p *compactionPass) addPart(from stamp) {
	clear(p.index)
	p.parts = append(p.parts, &passPart{erase: eraser{batch: p.s.db.NewBatch()}, next: from})
}

// Close discards the uncommitted parts.
func (p *compactionPass) Close() (err error) {
	for _, part := range p.parts {
		err = closeAfter(part.erase.batch, err)
	}
	return err
}

// step continues the pass and reports whether its batches are complete.
func (p *compactionPass) step(limit int) (complete bool, err error) {
	if p.index != nil {
		if err := p.collectStep(limit); err != nil || p.index != nil {
			return false, err
		}
	}
	if len(p.keys) == 0 {
		return true, nil
	}
	iter, err := p.s.db.NewIter(p.s.layout.versionBounds())
	if err != nil {
		return false, err
	}
	err = closeAfter(iter, p.visit(iter, limit))
	return len(p.keys) == 0, err
}

// collectStep extends the newest part. If that completes the part, it starts another one or sorts the keys.
func (p *compactionPass) collectStep(limit int) error {
	part := p.parts[len(p.parts)-1]
	if err := p.collect(part, limit); err != nil || !p.last && !p.full(part, limit) {
		return err
	}
	if err := part.erase.flush(); err != nil {
		return err
	}
	if !p.last && len(p.parts) < maxParts && len(p.keys) < p.s.state.Load().cur.Len()/passShare {
		p.addPart(part.next)
		return nil
	}
	p.index = nil
	slices.SortFunc(p.keys, func(a, b changedKey) int {
		if order := strings.Compare(a.key, b.key); order != 0 {
			return order
		}
		return cmp.Or(cmp.Compare(b.newest.rev, a.newest.rev), cmp.Compare(b.newest.sub, a.newest.sub))
	})
	return nil
}

// full reports whether the newest part must not take another history entry.
func (p *compactionPass) full(part *passPart, limit int) bool {
	return part.steps >= partSteps || len(p.index) >= limit || part.size >= maxCompactionBytes
}

// collect reads one step's worth of whole history entries, and deletes those below the bound.
func (p *compactionPass) collect(part *passPart, limit int) (err error) {
	h, err := openHistory(p.s.db, p.s.layout, part.next, p.bound)
	if err != nil {
		return err
	}
	defer func() { err = closeAfter(h, err) }()
	budget := stepBudget{limit, maxStepBytes}
	for inEntry := false; h.next(); inEntry = h.left > 0 {
		if !inEntry && (budget.spent() || p.full(part, limit)) {
			part.steps++
			return nil
		}
		if !inEntry && h.at.rev < p.bound {
			part.erase.add(h.iter.Key())
		}
		budget.count--
		budget.bytes -= len(h.key)
		i, ok := p.index[string(h.key)]
		if !ok {
			i = len(p.keys)
			p.keys = append(p.keys, changedKey{key: string(h.key), part: part, oldest: h.at})
			p.index[p.keys[i].key] = i
			part.size += 2 * p.s.layout.versionLen(h.key)
		}
		p.keys[i].newest = h.at
		p.keys[i].unseen++
		part.next = h.at.next()
	}
	p.last = h.err == nil
	return h.err
}

// visit reads one step's worth of versions.
func (p *compactionPass) visit(iter *pebble.Iterator, limit int) error {
	versions, budget := newForward(iter), stepBudget{limit, maxStepBytes}
	current := reader{cur: p.s.state.Load().cur}
	for len(p.keys) > 0 && !budget.spent() {
		c := &p.keys[0]
		p.key = append(p.key[:0], c.key...)
		if c.unseen == 1 && p.resume == nil && isOnlyVersion(current.get(p.key), c.oldest) {
			budget.count--
		} else if err := p.visitKey(&versions, c, &budget); err != nil {
			return fmt.Errorf("key %q: %w", p.key, err)
		}
		if p.resume == nil {
			p.keys = p.keys[1:]
			if err := c.part.erase.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// isOnlyVersion reports whether the change with the given stamp created a key whose current version, it, has not changed since.
// That change makes nothing superfluous.
func isOnlyVersion(it *item, at stamp) bool { return it != nil && it.version == 1 && it.stamp() == at }

// visitKey deletes the superfluous versions of p.key. It visits the versions written by the part's changes, newest first, and then
// their predecessor; earlier parts remove anything older. If the budget runs out, it saves its position in p.resume.
func (p *compactionPass) visitKey(versions *forward, c *changedKey, budget *stepBudget) error {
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
		// Also visit the version just before the part's oldest change. Skip this if the change created the key: any earlier
		// version is then a tombstone, which an earlier part handles.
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
		c.part.removed += v.bytes()
		c.part.versions++
		c.part.erase.add(k)
	} else if v.dead {
		c.part.kept += v.bytes()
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

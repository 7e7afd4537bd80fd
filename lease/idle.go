package lease

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// maxScanned bounds the leases that ScanRegistered visits under the lock, with or without registrations.
const maxScanned = 1 << 17

// ScanRegistered returns, by registered shard, the live leases among the next limit that have registrations. The caller
// passes next to the following call. A pass can miss a lease if others end meanwhile.
func (t *Table) ScanRegistered(from, limit int) (byShard map[uint64][]Ref, next int) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if from >= t.attachments.len() {
		from = 0
	}
	byShard = make(map[uint64][]Ref)
	for next = from; limit > 0 && next < min(from+maxScanned, t.attachments.len()); next++ {
		it := t.attachments.at(uint32(next))
		if len(it.value.shards()) > 0 {
			limit--
		}
		for _, shard := range it.value.shards() {
			if e := t.leases.get(it.id); !e.ending() {
				byShard[shard] = append(byShard[shard], Ref{it.id, e.incarnation})
			}
		}
	}
	if next == t.attachments.len() {
		next = 0
	}
	return byShard, next
}

// CheckIdle reports whether another shard's lease has no keys here, and has lost none since the previous call.
// Replicas may disagree, so the result must not influence a command that is being applied.
func (t *Table) CheckIdle(id int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.shadows[id]
	if s == nil {
		return true
	}
	idle := !s.used && s.keys.len() == 0
	s.used = false
	return idle
}

// Release deletes a shadow without keys, and reports whether the table has nothing of the lease afterwards. It leaves
// no tombstone, because the lease may get keys here again.
func (t *Table) Release(b *pebble.Batch, r Ref) (released bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch s := t.shadows[r.ID]; {
	case s == nil:
		return t.leases.get(r.ID) == nil, nil
	case s.incarnation != r.Incarnation || s.keys.len() > 0:
		return false, nil
	}
	if err := t.removeLocked(b, r.ID); err != nil {
		return false, fmt.Errorf("delete shadow of lease %x: %w", r.ID, err)
	}
	t.touchLocked(r.ID)
	t.countLocked()
	return true, nil
}

// Unregister replaces a shard's registration by those of its successors, if any. It does nothing if the shard is not registered.
func (t *Table) Unregister(b *pebble.Batch, id int64, shard uint64, successors []uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.attachments.get(id)
	at, known := slices.BinarySearch(a.shards(), shard)
	if !known {
		return nil
	}
	err := b.Delete(t.registrationKey(id, shard), nil)
	for _, successor := range successors {
		err = errors.Join(err, b.Set(t.registrationKey(id, successor), nil, nil))
	}
	if err != nil {
		return fmt.Errorf("delete registration of lease %x: %w", id, err)
	}
	// Readers may hold the old list.
	shards := slices.Concat(a.shards()[:at], a.shards()[at+1:], successors)
	slices.Sort(shards)
	a.others = new(slices.Compact(shards))
	a.dropped++
	t.touchLocked(id)
	return nil
}

// Unregistered returns how many registrations a lease has lost since the table was loaded.
func (t *Table) Unregistered(id int64) uint64 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if a := t.attachments.get(id); a != nil {
		return a.dropped
	}
	return 0
}

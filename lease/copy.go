package lease

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
)

// Changes collects the IDs of the leases that change in a table, for a copy of it. A Reload of the table
// is not reported.
type Changes struct {
	t *Table
	// all are the leases that existed at the start, until the first Take. Protected by t.mu, like changed.
	all     []int64
	changed map[int64]struct{}
}

// Track starts to collect changes. It replaces an earlier collection.
func (t *Table) Track() *Changes {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make([]int64, 0, t.leases.len()+len(t.shadows))
	for id := range t.leases.all() {
		all = append(all, id)
	}
	all = slices.AppendSeq(all, maps.Keys(t.shadows))
	t.tracked = &Changes{t: t, all: all, changed: make(map[int64]struct{})}
	return t.tracked
}

// Take returns the leases whose record, shadow, registrations, receipt or keys have changed since the last call.
// The first call returns all. An ID may appear twice.
func (c *Changes) Take() []int64 {
	c.t.mu.Lock()
	ids, changed := c.all, c.changed
	c.all, c.changed = nil, make(map[int64]struct{})
	c.t.mu.Unlock()
	return slices.AppendSeq(ids, maps.Keys(changed))
}

// Close ends the collection.
func (c *Changes) Close() {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	if c.t.tracked == c {
		c.t.tracked = nil
	}
}

// touchLocked notes a change of a lease. t.mu must be held for writing.
func (t *Table) touchLocked(id int64) {
	if t.tracked != nil {
		t.tracked.changed[id] = struct{}{}
	}
}

// HalfEnded reports whether some lease has ended here and is not forgotten yet, because other shards may
// still have keys of it.
func (t *Table) HalfEnded() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.halfEnded) > 0
}

// noteEndLocked keeps halfEnded in step with a record. t.mu must be held for writing.
func (t *Table) noteEndLocked(r Record) {
	if r.Ending && !r.Intact {
		t.halfEnded[r.ID] = struct{}{}
	} else {
		delete(t.halfEnded, r.ID)
	}
}

// AttachCopied is Attach for a table that is being filled, where a key may arrive before its lease.
func (t *Table) AttachCopied(id int64, key []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	keys := t.keysToAddLocked(id)
	if keys == nil {
		keys = &keySet{}
		t.orphans[id] = keys
	}
	keys.add(key)
}

// Import replaces what a table that is being filled has of a lease. Attached keys stay attached.
func (t *Table) Import(b *pebble.Batch, l *reshardcmd.Lease) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.countLocked()
	id := l.GetId()
	var attached keySet
	if keys := t.keysLocked(id); keys != nil {
		attached = *keys
	}
	err := t.removeLocked(b, id)
	switch {
	case l.GetIncarnation() == 0:
		if attached.len() > 0 {
			t.orphans[id] = &attached
		}
	case l.GetShadow():
		t.shadows[id] = &shadow{incarnation: l.GetIncarnation(), keys: attached}
		err = errors.Join(err, b.Set(t.idKey(kindShadow, id), encodeCounter(l.GetIncarnation()), nil))
	default:
		r := Record{
			ID: id, TTL: l.GetTtl(), Incarnation: l.GetIncarnation(), Checkpoint: time.Duration(l.GetAgingNanos()),
			Ending: l.GetExpired(), Intact: l.GetExpired(),
		}
		*t.leases.put(id) = entryOf(r)
		if attached.len() > 0 {
			t.attachments.put(id).keys = attached
		}
		if shards := l.GetRegistered(); len(shards) > 0 {
			t.attachments.put(id).others = &shards
		}
		err = errors.Join(err, t.write(b, r), t.raiseGrantedLocked(b, r.Incarnation))
		for _, shard := range l.GetRegistered() {
			err = errors.Join(err, b.Set(t.registrationKey(id, shard), nil, nil))
		}
		if l.GetReceipt() != 0 {
			err = errors.Join(err, t.setReceiptLocked(b, id, l.GetReceipt()))
		}
	}
	if err != nil {
		return fmt.Errorf("import lease %x: %w", id, err)
	}
	return nil
}

// removeLocked removes the record or the shadow of a lease. t.mu must be held for writing.
func (t *Table) removeLocked(b *pebble.Batch, id int64) (err error) {
	if t.leases.get(id) != nil {
		err = b.Delete(t.recordKey(id), nil)
		for _, shard := range t.attachments.get(id).shards() {
			err = errors.Join(err, b.Delete(t.registrationKey(id, shard), nil))
		}
		if t.receiptLocked(id) != 0 {
			err = errors.Join(err, b.Delete(t.idKey(kindReceipt, id), nil))
		}
	}
	if _, ok := t.shadows[id]; ok {
		err = errors.Join(err, b.Delete(t.idKey(kindShadow, id), nil))
	}
	t.leases.remove(id)
	t.attachments.remove(id)
	delete(t.shadows, id)
	delete(t.orphans, id)
	delete(t.halfEnded, id)
	return err
}

// FinishImport ends the filling of a table. granted is the highest grant counter of its sources: a lower
// one would let an old tombstone on another shard reject a new grant.
func (t *Table) FinishImport(b *pebble.Batch, granted uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.orphans = make(map[int64]*keySet)
	return t.raiseGrantedLocked(b, granted)
}

// raiseGrantedLocked raises the grant counter. t.mu must be held for writing.
func (t *Table) raiseGrantedLocked(b *pebble.Batch, granted uint64) error {
	if granted <= t.granted {
		return nil
	}
	t.granted = granted
	return b.Set(t.counterKey(), encodeCounter(granted), nil)
}

package commit

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/delta"
	"github.com/latchkey-db/latchkey/lease"
)

// Table is the transactions of one replica: those that hold keys of the shard, those that the
// shard has committed as their home and that some other participant has perhaps not finished,
// and what became of those that are over, so that a step of one that comes late does nothing. Its
// records lie in Pebble.
//
// Methods that change it belong to the one goroutine that applies commands. They show in
// memory at once, and Finish writes them into the batch. The other methods may run beside them.
type Table struct {
	db     *pebble.DB
	prefix []byte // the replica's; immutable
	// records belong to the goroutine that applies commands.
	records *delta.Records

	mu sync.RWMutex
	// All below is protected by mu.

	held      map[ID]Held
	committed map[ID]Committed
	// over hold, by node, the transactions that have ended here, in the order in which the node drew
	// their ids. Invariant: none is below its node's mark.
	over map[uint64][]ended
	// marks hold, by node, an id below which all of the node are over, and risen are the nodes whose mark
	// Finish has to write.
	marks map[uint64]ID
	risen []uint64
	// leases count, by lease, the transactions in held that name it, and ends those that are its
	// end.
	leases, ends map[int64]int
	// ended are those of committed that are ends of leases.
	ended map[lease.Ref]struct{}
}

// Held is a transaction that holds keys of the shard.
type Held struct {
	Age     Age
	Primary uint64
	Leases  []int64
	End     End
}

// Committed is a transaction that the shard has committed.
type Committed struct {
	// Rev is the transaction's revision.
	Rev int64
	// Shares are those of the other participants.
	Shares []Share
	// Ended is the lease whose end it is, zero for any other transaction.
	Ended lease.Ref
}

// ended is a transaction that has ended, at revision rev or aborted if that is 0.
type ended struct {
	id  ID
	rev int64
}

// searchEnded returns the place of the first that id was not drawn after, and whether it is that of id.
func searchEnded(list []ended, id ID) (at int, found bool) {
	return slices.BinarySearchFunc(list, id, func(e ended, id ID) int {
		return cmp.Or(cmp.Compare(e.id.Boot, id.Boot), cmp.Compare(e.id.Counter, id.Counter))
	})
}

// tableByte leads every key of a table below the prefix of its replica. Behind it come a kind
// of record, and an id or a node.
const tableByte = 'c'

const (
	kindHeld         byte = 'h'
	kindCommitted    byte = 'c'
	kindOver         byte = 'o'
	kindLowWaterMark byte = 'm'
)

// Open loads the table of the replica whose keys begin with prefix, which is copied.
func Open(db *pebble.DB, prefix []byte) (*Table, error) {
	t := &Table{db: db, prefix: slices.Clone(prefix)}
	return t, t.Reload()
}

// Reload replaces what is in memory by what Pebble holds.
func (t *Table) Reload() error {
	held, committed := make(map[ID]Held), make(map[ID]Committed)
	over, marks := make(map[uint64][]ended), make(map[uint64]ID)
	records, values, err := delta.Load(t.db, t.prefix, tableByte)
	if err != nil {
		return fmt.Errorf("load transactions: %w", err)
	}
	for _, k := range slices.Sorted(maps.Keys(values)) {
		id, err := FromKey(k[min(1, len(k)):])
		if err != nil {
			return fmt.Errorf("load transactions: %w", err)
		}
		r := reader{rest: values[k]}
		ends := false
		if k[0] == kindHeld || k[0] == kindCommitted {
			ends = r.eitherForm(endForm)
		} else {
			r.form()
		}
		switch k[0] {
		case kindHeld:
			h := Held{Age: Age{Rev: r.varint(), First: r.id()}, Primary: r.uvarint(), Leases: r.leases()}
			if ends {
				h.End = r.leaseEnd()
			}
			held[id] = h
		case kindCommitted:
			c := Committed{Rev: r.varint(), Shares: r.shares()}
			if ends {
				c.Ended = r.ref()
			}
			committed[id] = c
		case kindOver:
			// Their keys sort as the lists do.
			over[id.Node] = append(over[id.Node], ended{id, r.varint()})
		case kindLowWaterMark:
			marks[id.Node] = r.id()
		default:
			r.err = fmt.Errorf("record of kind %d: %w", k[0], keys.ErrNewer)
		}
		if err := r.end(); err != nil {
			return fmt.Errorf("load transactions: %w", err)
		}
	}
	t.records = records
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held, t.committed, t.over, t.marks, t.risen = held, committed, over, marks, nil
	t.leases, t.ends = make(map[int64]int), make(map[int64]int)
	for _, h := range held {
		t.countLocked(h, 1)
	}
	t.ended = make(map[lease.Ref]struct{})
	for _, c := range committed {
		t.endedLocked(c)
	}
	return nil
}

// countLocked counts the leases of a transaction in or out. t.mu must be held.
func (t *Table) countLocked(h Held, n int) {
	for _, id := range h.Leases {
		count(t.leases, id, n)
	}
	if !h.End.IsZero() {
		count(t.ends, h.End.Lease.ID, n)
	}
}

// endedLocked takes a transaction that is committed into ended, if it belongs there. t.mu must be held.
func (t *Table) endedLocked(c Committed) {
	if (c.Ended != lease.Ref{}) {
		t.ended[c.Ended] = struct{}{}
	}
}

func count(of map[int64]int, id int64, n int) {
	of[id] += n
	if of[id] == 0 {
		delete(of, id)
	}
}

// Refused reports whether no Prepare of id is taken any more.
func (t *Table) Refused(id ID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	_, over := searchEnded(t.over[id.Node], id)
	return over || id.before(t.marks[id.Node])
}

// Outcome returns the revision of a transaction that has ended here, 0 for one that was aborted,
// and whether it is known to have ended.
func (t *Table) Outcome(id ID) (rev int64, known bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if c, ok := t.committed[id]; ok {
		return c.Rev, true
	}
	list := t.over[id.Node]
	at, known := searchEnded(list, id)
	if known {
		rev = list[at].rev
	}
	return rev, known
}

// Held returns a transaction that holds keys.
func (t *Table) Held(id ID) (Held, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	h, ok := t.held[id]
	return h, ok
}

// Committed returns a transaction that the shard has committed and not forgotten.
func (t *Table) Committed(id ID) (Committed, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	c, ok := t.committed[id]
	return c, ok
}

// LocksLease reports whether a transaction that holds keys names a lease, or is its end.
func (t *Table) LocksLease(id int64) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.leases[id] > 0 || t.ends[id] > 0
}

// Ends reports whether a transaction that holds keys is the end of a lease.
func (t *Table) Ends(id int64) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.ends[id] > 0
}

// HasEnded reports whether the shard has committed the end of a lease and not forgotten it.
func (t *Table) HasEnded(r lease.Ref) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	_, ok := t.ended[r]
	return ok
}

// TransactionsOf returns the transactions that hold keys and that name a lease or are its end.
func (t *Table) TransactionsOf(id int64) (ids []ID) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.leases[id] == 0 && t.ends[id] == 0 {
		return nil
	}
	for transaction, h := range t.held {
		if h.End.Lease.ID == id && !h.End.IsZero() || slices.Contains(h.Leases, id) {
			ids = append(ids, transaction)
		}
	}
	return ids
}

// AllHeld returns the transactions that hold keys.
func (t *Table) AllHeld() map[ID]Held {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return maps.Clone(t.held)
}

// AllCommitted returns the transactions that are committed and not forgotten.
func (t *Table) AllCommitted() map[ID]Committed {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return maps.Clone(t.committed)
}

// RecordPrepared notes that a transaction holds keys, and that its node has closed all attempts below
// the open one.
func (t *Table) RecordPrepared(p *Prepare) {
	h := Held{Age: p.Age, Primary: p.Primary, Leases: p.Leases, End: p.End}
	v := h.Age.First.append(binary.AppendVarint(append(make([]byte, 0, usualLen), h.End.form()), h.Age.Rev))
	v = appendEnd(appendLeases(binary.AppendUvarint(v, h.Primary), h.Leases), h.End)
	t.records.Set(recordKey(kindHeld, p.ID), v)
	t.RaiseLowWaterMark(p.ID, p.Open)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held[p.ID] = h
	t.countLocked(h, 1)
}

// RaiseLowWaterMark notes that no attempt of an id's node below the open one is under way, and forgets what became
// of them.
func (t *Table) RaiseLowWaterMark(id ID, counter uint64) {
	open := ID{id.Node, id.Boot, counter}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.marks[open.Node].before(open) {
		return
	}
	t.marks[open.Node] = open
	if !slices.Contains(t.risen, open.Node) {
		t.risen = append(t.risen, open.Node)
	}
	list := t.over[open.Node]
	gone, _ := searchEnded(list, open)
	for _, e := range list[:gone] {
		t.records.Delete(recordKey(kindOver, e.id))
	}
	if gone == len(list) {
		delete(t.over, open.Node)
	} else {
		t.over[open.Node] = slices.Delete(list, 0, gone)
	}
}

// Finish ends a batch: it writes the marks that have risen, which they do with most commands, and all that the batch has changed.
// allowDeltas is that of delta.Records.Finish.
func (t *Table) Finish(b *pebble.Batch, allowDeltas bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, node := range t.risen {
		t.records.Set(recordKey(kindLowWaterMark, ID{Node: node}), t.marks[node].append([]byte{messageForm}))
	}
	t.risen = t.risen[:0]
	return t.records.Finish(b, allowDeltas)
}

// End notes that a transaction has ended here, at revision rev or aborted if that is 0. It holds
// keys no more, and no step of it does anything. Whatever has ended before stays as it is.
func (t *Table) End(id ID, rev int64) {
	refused := t.Refused(id)
	t.mu.Lock()
	defer t.mu.Unlock()
	if h, ok := t.held[id]; ok {
		delete(t.held, id)
		t.countLocked(h, -1)
		t.records.Delete(recordKey(kindHeld, id))
	}
	if refused {
		return
	}
	at, _ := searchEnded(t.over[id.Node], id)
	t.over[id.Node] = slices.Insert(t.over[id.Node], at, ended{id, rev})
	t.records.Set(recordKey(kindOver, id), binary.AppendVarint([]byte{messageForm}, rev))
}

// Commit notes that the shard has committed a transaction, until Forget.
func (t *Table) Commit(id ID, c Committed) {
	form := End{Lease: c.Ended}.form()
	v := appendShares(binary.AppendVarint([]byte{form}, c.Rev), c.Shares)
	if form == endForm {
		v = appendRef(v, c.Ended)
	}
	t.records.Set(recordKey(kindCommitted, id), v)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.committed[id] = c
	t.endedLocked(c)
}

// Forget removes a transaction that all participants have finished.
func (t *Table) Forget(id ID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, ok := t.committed[id]
	if !ok {
		return
	}
	delete(t.ended, c.Ended)
	delete(t.committed, id)
	t.records.Delete(recordKey(kindCommitted, id))
}

func recordKey(kind byte, id ID) []byte { return id.append(append(make([]byte, 0, 1+idLen), kind)) }

package lock

import (
	"slices"
	"sort"

	"github.com/tidwall/btree"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// index is a decoded queue whose lookups and updates take logarithmic time.
//
// Invariant: it equals newIndex of the current entries.
type index struct {
	// rev is the revision of the queue. The index's owner sets it.
	rev int64
	// queue decides which entries hold the lock.
	queue *queue.Queue
	// byKey has all keys of the queue. Each is also in entries, or in delayKeys if it is a lock-delay key or hold key.
	byKey              map[string]*Standing
	entries, delayKeys *btree.BTreeG[*Standing]
	// leftovers has those of delayKeys whose entry is gone.
	leftovers *btree.BTreeG[*Standing]
}

func inQueueOrder(a, b *Standing) bool {
	return a.Token < b.Token || a.Token == b.Token && a.Key < b.Key
}

// newIndex returns the index of entries that are in queue order.
func newIndex(kvs []*mvccpb.KeyValue) *index {
	options := btree.Options{NoLocks: true}
	x := &index{
		queue: queue.New(nil), byKey: make(map[string]*Standing, len(kvs)),
		entries: btree.NewBTreeGOptions(inQueueOrder, options), delayKeys: btree.NewBTreeGOptions(inQueueOrder, options),
		leftovers: btree.NewBTreeGOptions(inQueueOrder, options),
	}
	for _, kv := range kvs {
		x.put(kv)
	}
	return x
}

// put adds or updates an entry. It returns false if the index must be rebuilt, because a write through etcd's
// API has changed an entry's mode or has turned an old key into an entry.
func (x *index) put(kv *mvccpb.KeyValue) bool {
	e := standingOf(kv)
	e.Released = slices.Clip(e.Released) // callers append to their copies
	if old := x.byKey[e.Key]; old != nil {
		if old.Token != e.Token || old.Auxiliary != e.Auxiliary || !old.Alike(&e.Entry) {
			return false
		}
		e.Holds = old.Holds
		*old = *e
		return true
	}
	x.queue.Put(kv)
	if x.queue.Get(e.Key).Next() != nil {
		return false
	}
	x.byKey[e.Key] = e
	if e.Auxiliary {
		x.delayKeys.Set(e)
	} else {
		x.entries.Set(e)
	}
	x.updateLeftovers(e.Token)
	x.advance()
	return true
}

// remove deletes an entry if it exists. It returns false if the index must be rebuilt.
func (x *index) remove(key string) bool {
	e := x.byKey[key]
	if e == nil {
		return true
	}
	delete(x.byKey, key)
	if e.Auxiliary {
		x.delayKeys.Delete(e)
		x.leftovers.Delete(e)
	} else {
		x.entries.Delete(e)
		x.updateLeftovers(e.Token)
	}
	x.queue.Delete(key, e.Token)
	x.advance()
	return e.Permits >= 0 // a forged entry may have made room for other holders
}

// updateLeftovers lists or unlists the lock-delay keys and hold keys of a token, after a change to the keys with that token.
func (x *index) updateLeftovers(token int64) {
	x.delayKeys.Ascend(&Standing{Token: token}, func(e *Standing) bool {
		switch {
		case e.Token != token:
			return false
		case firstWithToken(x.entries, token) == nil:
			x.leftovers.Set(e)
		default:
			x.leftovers.Delete(e)
		}
		return true
	})
}

func (x *index) advance() {
	x.queue.Advance(func(k *queue.Key) { x.byKey[k.Name].Holds = true })
}

// ahead returns the number of entries ahead of p, which need not be in the queue.
func (x *index) ahead(p EntryRef) int {
	probe := &Standing{EntryRef: p}
	return sort.Search(x.entries.Len(), func(i int) bool {
		e, _ := x.entries.GetAt(i)
		return !inQueueOrder(e, probe)
	})
}

// get returns a copy of the entry with a key, or nil.
func (x *index) get(key string) *Standing {
	if e := x.byKey[key]; e != nil && !e.Auxiliary {
		return new(*e)
	}
	return nil
}

// firstWithToken returns a copy of the first entry with a token, or nil.
func firstWithToken(tree *btree.BTreeG[*Standing], token int64) (found *Standing) {
	tree.Ascend(&Standing{Token: token}, func(e *Standing) bool {
		if e.Token == token {
			found = new(*e)
		}
		return false
	})
	return found
}

// holders counts the holders, and lists copies of the oldest, at most limit.
func (x *index) holders(limit int) Holders {
	h := Holders{Count: sort.Search(x.entries.Len(), func(i int) bool {
		e, _ := x.entries.GetAt(i)
		return !e.Holds
	})}
	h.Listed = make([]Standing, min(h.Count, limit))
	for i := range h.Listed {
		e, _ := x.entries.GetAt(i)
		h.Listed[i] = *e
		h.Listed[i].Position = i
	}
	return h
}

// refusal returns the error for a request that gives up at a position.
func (x *index) refusal(name string, position int) *NotGrantedError {
	holders := x.holders(maxListedHolders)
	q := Queue{Name: name, Revision: x.rev, Entries: holders.Listed}
	x.leftovers.Scan(func(e *Standing) bool {
		q.noteLeftover(e)
		return e.Holds && q.Minimum == nil
	})
	return &NotGrantedError{Queue: q, HolderCount: holders.Count, Position: position}
}

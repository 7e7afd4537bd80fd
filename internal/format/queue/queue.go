package queue

import (
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Queue is the keys under a lock name in creation order, which is the order of the requests. It is
// not safe for concurrent use.
//
// Invariant: no key is ever inserted ahead of an existing entry. Revisions only grow, so the set of
// keys ahead of an entry only shrinks.
//
// Invariant: the holders are at the front of the queue, and all have the same kind. A holder keeps
// the lock until its key is deleted.
type Queue struct {
	first, last *Key
	byKey       map[string]*Key
	// next is the first waiter, as of the last Advance.
	next *Key
	// permits is the sum of the holders' permits.
	permits int
}

// Key is one key of a queue.
type Key struct {
	// Name is the key, Created its create revision, and Holds says that it has the lock, as
	// of the last Advance.
	Name    string
	Created int64
	Holds   bool
	// Client is Entry.Client, and Permits the number of semaphore permits that the entry requested.
	Client  string
	Permits int
	// Auxiliary is set for a lock-delay key or hold key, as in Entry.
	Auxiliary bool

	kind kind
	// counted is the key's share of Queue.permits.
	counted int

	prev, next *Key
}

// New builds a queue from the result of a range request over its keys.
func New(kvs []*mvccpb.KeyValue) *Queue {
	q := &Queue{byKey: make(map[string]*Key, len(kvs))}
	for _, kv := range kvs {
		q.Put(kv)
	}
	return q
}

// Get returns a key of the queue, or nil if it does not exist.
func (q *Queue) Get(name string) *Key { return q.byKey[name] }

// First returns the oldest key, nil if there is none.
func (q *Queue) First() *Key { return q.first }

// Next returns the key after k, or nil if k is the last.
func (k *Key) Next() *Key { return k.next }

// Put records that a key was created or changed.
func (q *Queue) Put(kv *mvccpb.KeyValue) {
	if e := q.byKey[string(kv.Key)]; e != nil {
		if e.Created == kv.CreateRevision {
			return
		}
		q.unlink(e)
	}
	says := EntryOf(kv)
	e := &Key{
		Name: string(kv.Key), Created: kv.CreateRevision, Client: says.Client, Permits: says.Permits, Auxiliary: says.Auxiliary, kind: says.kind(), prev: q.last,
	}
	// Keys from one transaction have the same create revision, and are queued in key order. Any other
	// key is newer than all keys in the queue.
	for e.prev != nil && e.before(e.prev) {
		e.prev = e.prev.prev
	}
	if e.prev != nil {
		e.next, e.prev.next = e.prev.next, e
	} else {
		e.next, q.first = q.first, e
	}
	if e.next != nil {
		e.next.prev = e
	} else {
		q.last = e
	}
	q.byKey[e.Name] = e
	if e.next == q.next {
		q.next = e
	}
}

// Advance grants the lock to the waiters whose turn has come, and calls fn for each new holder.
func (q *Queue) Advance(fn func(*Key)) {
	for q.next != nil && q.fits(q.next) {
		e := q.next
		e.Holds, q.next = true, e.next
		e.counted = e.needs()
		q.permits += e.counted
		fn(e)
	}
}

// fits reports whether e, the first waiter, may hold the lock together with the current holders.
func (q *Queue) fits(e *Key) bool {
	if e == q.first {
		return true
	}
	return e.Compatible(q.first) && (e.kind.of == 0 || q.permits+e.needs() <= e.kind.of)
}

// needs returns the permits that a key takes. A hold key shares those of its entry.
func (k *Key) needs() int {
	if k.followsEntry() {
		return 0
	}
	return k.Permits
}

// followsEntry reports whether k, which may be nil, is the lock-delay key or hold key of the entry
// directly ahead of it.
func (k *Key) followsEntry() bool {
	if k == nil || !k.Auxiliary || k.prev == nil {
		return false
	}
	return !k.prev.Auxiliary && k.prev.Created == k.Created && k.prev.kind == k.kind && k.prev.Permits == k.Permits
}

// Admits reports whether a new entry would hold the lock at once, and returns the holders' permits. Call Advance first.
func (q *Queue) Admits(e *Entry) (taken int, ok bool) {
	compatible := q.first == nil || q.next == nil && e.Sharable() && e.kind() == q.first.kind
	return q.permits, compatible && q.permits+e.Permits <= e.Of
}

// Compatible reports whether two keys may hold the lock at once, given enough permits.
func (k *Key) Compatible(o *Key) bool { return k.kind == o.kind && k.kind.together() }

// Room returns how many of the semaphore's permits others may hold together with k, or 0 if k
// requested none.
func (k *Key) Room() int { return k.kind.of - k.Permits }

// before reports whether k comes before o.
func (k *Key) before(o *Key) bool {
	return k.Created < o.Created || k.Created == o.Created && k.Name < o.Name
}

// Delete records that a key was deleted at revision rev.
func (q *Queue) Delete(key string, rev int64) {
	if e := q.byKey[key]; e != nil && e.Created <= rev {
		q.unlink(e)
	}
}

func (q *Queue) unlink(e *Key) {
	if e.next.followsEntry() && e.next.Holds {
		e.next.counted += e.counted
	} else {
		q.permits -= e.counted
	}
	if e == q.next {
		q.next = e.next
	}
	if e.prev != nil {
		e.prev.next = e.next
	} else {
		q.first = e.next
	}
	if e.next != nil {
		e.next.prev = e.prev
	} else {
		q.last = e.prev
	}
	delete(q.byKey, e.Name)
}

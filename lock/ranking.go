package lock

import (
	"cmp"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// rank is a lock's position in a list. waiters is 0 unless the list is by waiters.
type rank struct {
	waiters int
	name    string
}

func (a rank) compare(b rank) int {
	return cmp.Or(cmp.Compare(b.waiters, a.waiters), strings.Compare(a.name, b.name))
}

// rankedQueue is a lock with its entries, in queue order.
type rankedQueue struct {
	rank

	kvs []*mvccpb.KeyValue
}

// ranking selects the first locks, by waiters or by name, from a scan in key order. Its memory depends on keep,
// not on the number of locks.
type ranking struct {
	// keep is the number of locks to select.
	keep      int
	byWaiters bool
	// holder, fewest and most filter the locks. holder may be nil. fewest and most bound rank.waiters.
	holder       *holderFilter
	fewest, most int
	// open has the queues that can get more entries, and pending their entries. Only the keys of nested names lie between a
	// queue's keys. Invariant: each directory is a prefix of the next.
	open    []openQueue
	pending []*mvccpb.KeyValue
	// best has at most 2*keep candidates. If full is set, the first keep of them are sorted.
	best []rankedQueue
	full bool
	// bytes estimates the memory of the entries in pending and best.
	bytes int
}

// openQueue is the queue under a directory. Its entries start at index first of ranking.pending.
type openQueue struct {
	dir   string
	first int
}

// keptBytes estimates the memory of entries.
func keptBytes(kvs ...*mvccpb.KeyValue) (size int) {
	for _, kv := range kvs {
		size += len(kv.Key) + len(kv.Value) + keptOverhead
	}
	return size
}

// add takes the next entry of the scan.
func (r *ranking) add(dir string, kv *mvccpb.KeyValue) {
	r.closeOutside(dir)
	if len(r.open) == 0 || r.open[len(r.open)-1].dir != dir {
		r.open = append(r.open, openQueue{dir, len(r.pending)})
	}
	r.pending = append(r.pending, kv)
	r.bytes += keptBytes(kv)
}

// found returns how many of the locks so far are certain to pass the filters.
func (r *ranking) found() int {
	if r.byWaiters || r.holder != nil {
		return len(r.best)
	}
	return len(r.best) + len(r.open)
}

// closeOutside ranks the open queues whose directories do not contain dir.
func (r *ranking) closeOutside(dir string) {
	for len(r.open) > 0 && !strings.HasPrefix(dir, r.open[len(r.open)-1].dir) {
		q := r.open[len(r.open)-1]
		kvs := r.pending[q.first:]
		r.bytes -= keptBytes(kvs...)
		sortQueue(kvs)
		r.offer(q.dir, kvs)
		r.open, r.pending = r.open[:len(r.open)-1], slices.Delete(r.pending, q.first, len(r.pending))
	}
}

// dropOpen forgets the open queues.
func (r *ranking) dropOpen() {
	r.bytes -= keptBytes(r.pending...)
	r.open, r.pending = nil, nil
}

// offer ranks a complete queue, whose entries are in queue order. Decoding is slow, so it first tries to exclude the queue by its length.
func (r *ranking) offer(dir string, kvs []*mvccpb.KeyValue) {
	q := rankedQueue{name: dir[:len(dir)-1]}
	if r.byWaiters {
		q.waiters = len(kvs) - 1 // an upper bound
	}
	if r.excludes(q.rank) || r.holder != nil && !r.holder.matches(kvs) {
		return
	}
	if q.waiters > 0 {
		q.waiters = countWaiters(kvs)
	}
	if r.excludes(q.rank) || q.waiters > r.most {
		return
	}
	for _, kv := range kvs {
		q.kvs = append(q.kvs, proto.CloneOf(kv)) // kv would keep its whole response in memory
	}
	r.best = append(r.best, q)
	r.bytes += keptBytes(kvs...)
	if len(r.best) == 2*r.keep {
		r.trim()
	}
}

// excludes reports whether a rank is too low to be selected.
func (r *ranking) excludes(q rank) bool {
	return q.waiters < r.fewest || r.full && q.compare(r.best[r.keep-1].rank) > 0
}

// countWaiters returns the number of waiters of the queue that consists of kvs, which are in queue order.
func countWaiters(kvs []*mvccpb.KeyValue) (n int) {
	q := queue.New(kvs)
	q.Advance(func(*queue.Key) {})
	for k := q.First(); k != nil; k = k.Next() {
		if !k.Holds && !k.Auxiliary {
			n++
		}
	}
	return n
}

// trim sorts the candidates, most waiters first and then by name, and drops all but the first keep.
func (r *ranking) trim() {
	slices.SortFunc(r.best, func(a, b rankedQueue) int { return a.compare(b.rank) })
	keep := min(r.keep, len(r.best))
	for _, q := range r.best[keep:] {
		r.bytes -= keptBytes(q.kvs...)
	}
	r.best = slices.Delete(r.best, keep, len(r.best))
	r.full = keep == r.keep
}

package lock

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// Order is the order of a list.
type Order int

// The orders of a list. Locks that are equal in an order follow each other by name.
const (
	ByName Order = iota
	// ByWaiters lists the locks with the most waiters first.
	ByWaiters
	// ByWait lists the locks with the longest wait first. The wait of a standby does not count.
	ByWait
)

// rank is a lock's position in a list.
type rank struct {
	// score is the number of waiters in a list ByWaiters, and the waitScore in a list ByWait. Otherwise it is 0.
	score int64
	name  string
}

// anyScore is above the score of every lock.
const anyScore = math.MaxInt64

// waitScore returns the score of a lock whose oldest waiter has a token. A lock without a waiter has 0.
func waitScore(token int64) int64 { return anyScore - token }

func (a rank) compare(b rank) int {
	return cmp.Or(cmp.Compare(b.score, a.score), strings.Compare(a.name, b.name))
}

// rankedQueue is a lock with its entries, in queue order.
type rankedQueue struct {
	rank

	kvs []*mvccpb.KeyValue
}

// ranking selects the first locks in an order from a scan in key order. Its memory depends on keep,
// not on the number of locks.
type ranking struct {
	// keep is the number of locks to select.
	keep  int
	order Order
	// horizon, unless 0, is the highest token of a waiter that counts in a list ByWait. See cursor.horizon.
	horizon int64
	// holder, lowest and highest filter the locks. holder may be nil. lowest and highest bound rank.score.
	holder          *holderFilter
	lowest, highest int64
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
	if r.order != ByName || r.holder != nil {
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

// offer ranks a complete queue, whose entries are in queue order. Decoding is slow, so it first tries to exclude the queue without that.
func (r *ranking) offer(dir string, kvs []*mvccpb.KeyValue) {
	q := rankedQueue{name: dir[:len(dir)-1], score: r.maxScore(kvs)}
	if r.excludes(q.rank) || r.holder != nil && !r.holder.matches(kvs) {
		return
	}
	if q.score > 0 {
		q.score = r.score(kvs)
	}
	if r.excludes(q.rank) || q.score > r.highest {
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
	return q.score < r.lowest || r.full && q.compare(r.best[r.keep-1].rank) > 0
}

// maxScore returns an upper bound of a queue's score, without decoding its entries.
func (r *ranking) maxScore(kvs []*mvccpb.KeyValue) int64 {
	switch {
	case r.order == ByWaiters:
		return int64(len(kvs) - 1)
	case r.order == ByWait && len(kvs) > 1:
		return waitScore(kvs[1].CreateRevision)
	default:
		return 0
	}
}

// score returns the score of a queue in a list ByWaiters or ByWait.
func (r *ranking) score(kvs []*mvccpb.KeyValue) (score int64) {
	q := queue.New(kvs)
	q.Advance(func(*queue.Key) {})
	for _, kv := range kvs {
		switch k := q.Get(string(kv.Key)); {
		case k.Holds || k.Auxiliary:
		case r.order == ByWaiters:
			score++
		case r.horizon != 0 && k.Created > r.horizon:
			return 0
		case !queue.IsStandby(kv):
			return waitScore(k.Created)
		}
	}
	return score
}

// trim sorts the candidates, and drops all but the first keep.
func (r *ranking) trim() {
	slices.SortFunc(r.best, func(a, b rankedQueue) int { return a.compare(b.rank) })
	keep := min(r.keep, len(r.best))
	for _, q := range r.best[keep:] {
		r.bytes -= keptBytes(q.kvs...)
	}
	r.best = slices.Delete(r.best, keep, len(r.best))
	r.full = keep == r.keep
}

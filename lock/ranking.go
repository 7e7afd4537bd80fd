package lock

import (
	"cmp"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// ranking selects the first locks, by waiters or by name, from a scan in key order. Its memory depends on keep,
// not on the number of locks.
type ranking struct {
	// keep is the number of locks to select.
	keep int
	// byWaiters and holder are as in ListRequest.
	byWaiters bool
	holder    string
	// open has the queues that can get more entries. Only the keys of nested names lie between a queue's keys.
	// Invariant: each directory is a prefix of the next.
	open []rankedQueue
	// best has at most 2*keep candidates. If full is set, the first keep of them are sorted.
	best []rankedQueue
	full bool
}

// rankedQueue is the queue under a directory. waiters is set once kvs is complete, if it counts.
type rankedQueue struct {
	dir     string
	kvs     []*mvccpb.KeyValue
	waiters int
}

func (q rankedQueue) name() string { return q.dir[:len(q.dir)-1] }

func compareRanks(a, b rankedQueue) int {
	return cmp.Or(cmp.Compare(b.waiters, a.waiters), strings.Compare(a.name(), b.name()))
}

// add takes the next entry of the scan. It always returns true.
func (r *ranking) add(dir string, kv *mvccpb.KeyValue) bool {
	r.closeOutside(dir)
	if len(r.open) == 0 || r.open[len(r.open)-1].dir != dir {
		r.open = append(r.open, rankedQueue{dir: dir})
	}
	q := &r.open[len(r.open)-1]
	q.kvs = append(q.kvs, kv)
	return true
}

// closeOutside ranks the open queues whose directories do not contain dir.
func (r *ranking) closeOutside(dir string) {
	for len(r.open) > 0 {
		q := r.open[len(r.open)-1]
		if strings.HasPrefix(dir, q.dir) {
			return
		}
		r.open = r.open[:len(r.open)-1]
		if r.holder != "" && !slices.ContainsFunc(standings(entries(q.dir, q.kvs)).Holders(), r.matches) {
			continue
		}
		if r.byWaiters && len(q.kvs) > 1 {
			q.waiters = len(standings(entries(q.dir, q.kvs)).Waiters())
		}
		if r.full && compareRanks(q, r.best[r.keep-1]) > 0 {
			continue
		}
		for i, kv := range q.kvs {
			q.kvs[i] = proto.CloneOf(kv) // kv would keep its whole response in memory
		}
		r.best = append(r.best, q)
		if len(r.best) == 2*r.keep {
			slices.SortFunc(r.best, compareRanks)
			r.best, r.full = slices.Delete(r.best, r.keep, len(r.best)), true
		}
	}
}

func (r *ranking) matches(holder Standing) bool {
	return strings.Contains(holder.Client, r.holder) || strings.Contains(holder.Metadata, r.holder)
}

// finish returns the selected locks, most waiters first and then by name.
func (r *ranking) finish() []rankedQueue {
	r.closeOutside("")
	slices.SortFunc(r.best, compareRanks)
	return r.best[:min(r.keep, len(r.best))]
}

package lock

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/shard"
)

const (
	// shortQueue is the number of keys up to which a call reads a queue itself. It looks up a longer queue in the tracker.
	shortQueue = 16
	// trackerTimeout is how long a query waits for the tracker before it may read a long queue itself.
	trackerTimeout = 250 * time.Millisecond
)

// query is a linearizable lookup in a queue.
type query struct {
	name string
	// upTo, unless 0, says that entries with higher tokens do not matter.
	upTo int64
	// renewal makes the query independent of the system shard, and of other queries that wait for a slow tracker.
	renewal bool
	// scope, if set, lets a renewal's query see a state that is stale outside it.
	scope *shard.Scope
	// visit runs once if the query succeeds. It must not block or keep the index.
	visit func(*index)
}

// query runs q. The size of a queue never fails a renewal or a release.
func (s *Service) query(ctx context.Context, q query) error {
	err := s.queryAtOnce(ctx, q)
	if err != nil && q.upTo != 0 && budget.Urgent(ctx) && (errors.Is(err, budget.ErrTooLarge) || keyspace.Rejected(err)) {
		return s.queryInPages(ctx, q) // any other rejection repeats at the first page
	}
	return err
}

// queryInPages runs q on the entries up to q.upTo, which it collects in several reads at one revision.
func (s *Service) queryInPages(ctx context.Context, q query) error {
	l := listing{s: s, prefix: prefixOf([]byte(q.name))}
	var kvs []*mvccpb.KeyValue
	_, err := l.scan(ctx, shortQueue, func(dir string, kv *mvccpb.KeyValue) bool {
		if dir == l.prefix && kv.CreateRevision <= q.upTo {
			kvs = append(kvs, proto.CloneOf(kv))
		}
		return true
	})
	if err == nil {
		q.answer(l.prefix, &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: l.rev}, Kvs: kvs})
	}
	return err
}

// queryAtOnce runs q after one read. That checks the caller's permissions, and returns either the whole queue or the
// revision that the tracker must reach.
func (s *Service) queryAtOnce(ctx context.Context, q query) error {
	id := queueID{prefix: prefixOf([]byte(q.name))}
	r := under(id.prefix)
	r.Limit, r.CountOnly = shortQueue, s.tracksLong(id)
	resp, err := s.rangeFor(ctx, q, r)
	if err != nil {
		return err
	}
	if !r.CountOnly && resp.Count <= shortQueue {
		q.answer(id.prefix, resp)
		return nil
	}
	tr, err := s.acquireTracker(id, nil)
	if err != nil {
		return s.queryStore(ctx, q) // the service is closed, and calls in flight may finish
	}
	defer s.releaseTracker(tr, nil)
	tr.long.Store(resp.Count > shortQueue)
	return tr.query(ctx, q, resp.Header.Revision)
}

func (s *Service) rangeFor(ctx context.Context, q query, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if q.renewal {
		return s.store.Read(ctx, router.Query{Range: r, Filter: router.Queue, Consistency: router.InShard, Scope: q.scope})
	}
	return s.store.Read(ctx, router.Query{Range: r, Filter: router.Queue})
}

// queryStore runs q without a tracker, however long the queue is.
func (s *Service) queryStore(ctx context.Context, q query) error {
	prefix := prefixOf([]byte(q.name))
	r := under(prefix)
	r.MaxCreateRevision = q.upTo
	resp, err := s.rangeFor(ctx, q, r)
	if err == nil {
		q.answer(prefix, resp)
	}
	return err
}

// answer runs the query on a response that has all entries that matter.
func (q query) answer(prefix string, resp *pb.RangeResponse) {
	kvs := slices.DeleteFunc(resp.Kvs, func(kv *mvccpb.KeyValue) bool { return q.upTo != 0 && kv.CreateRevision > q.upTo })
	x := newIndex(entries(prefix, kvs))
	x.rev = resp.Header.Revision
	q.visit(x)
}

// query runs q at revision rev or later. While the tracker is late, its queries read the store one at a time.
func (tr *tracker) query(ctx context.Context, q query, rev int64) error {
	tr.restoreEntries(ctx)
	reached := tr.visitOrWait(q, rev)
	if reached == nil {
		return nil
	}
	timer := time.NewTimer(trackerTimeout)
	defer timer.Stop()
	var slot chan struct{}
	for {
		select {
		case <-reached:
			if tr.visitOrWait(q, rev) == nil {
				return nil
			}
			reached = nil // the tracker cannot get there
		case <-timer.C:
			if slot != nil {
				return raft.ErrTimeout
			}
		case slot <- struct{}{}:
			err := tr.s.queryStore(ctx, q)
			<-slot
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
		slot = tr.reading
		if q.renewal {
			slot = tr.renewing
		}
		timer.Reset(MaxDeparture)
	}
}

// barrier is a revision that queries wait for. done is closed when the tracker has reached it or has given up.
type barrier struct {
	rev  int64
	done chan struct{}
}

// visitOrWait runs q and returns nil if the tracker has reached rev. Otherwise it returns the channel of a barrier.
func (tr *tracker) visitOrWait(q query, rev int64) <-chan struct{} {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.kvs != nil && tr.rev >= rev {
		if tr.index == nil {
			byKey := func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) }
			tr.index = newIndex(entries(tr.prefix, slices.SortedFunc(maps.Values(tr.kvs), byKey)))
		}
		tr.index.rev = tr.rev
		q.visit(tr.index)
		return nil
	}
	if tr.next == nil {
		tr.next = &barrier{done: make(chan struct{})}
		tr.signal()
	}
	tr.next.rev = max(tr.next.rev, rev)
	return tr.next.done
}

// passBarriers wakes the queries whose revision the tracker has reached. All polled events must have been applied.
// The current barrier's revision is fixed, so later queries cannot starve it.
func (tr *tracker) passBarriers(w router.Watchers) {
	for {
		tr.mu.Lock()
		if tr.current == nil {
			tr.current, tr.next = tr.next, nil
		}
		b, rev := tr.current, tr.rev
		tr.mu.Unlock()
		if b == nil {
			return
		}
		if rev < b.rev {
			if !w.Delivered(only, b.rev) {
				return
			}
			rev = b.rev
		}
		tr.mu.Lock()
		tr.current, tr.rev = nil, rev
		tr.mu.Unlock()
		close(b.done)
	}
}

// record applies an event to the entries that queries see. mu must be held.
func (tr *tracker) record(ev *mvccpb.Event) {
	if tr.kvs == nil {
		return
	}
	key, valid := string(ev.Kv.Key), tr.index != nil
	if old := tr.kvs[key]; old != nil {
		tr.bytes.Add(-trackedBytes(old))
	}
	if ev.Type == mvccpb.Event_DELETE {
		delete(tr.kvs, key)
		valid = valid && tr.index.remove(key)
	} else {
		tr.kvs[key] = ev.Kv
		tr.bytes.Add(trackedBytes(ev.Kv))
		valid = valid && tr.index.put(ev.Kv)
	}
	if !valid {
		tr.index = nil
	}
}

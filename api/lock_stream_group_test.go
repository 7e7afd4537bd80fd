package api

import (
	"context"
	"path"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/router"
)

// batchingStore runs the batches of sessions' exclusive locks as transactions. The first byte of a key is its shard.
type batchingStore struct {
	keyspace.Store

	// mu protects sizes and hook, and makes a batch atomic.
	mu    sync.Mutex
	sizes []int
	// hook runs after a batch on shard 's' has applied. Its error replaces the outcomes.
	hook func(context.Context) error
}

func (*batchingStore) BatchShard(key []byte) (uint64, bool) { return uint64(key[0]), true }

func (s *batchingStore) Write(ctx context.Context, b router.Batch) {
	if b.Mode == router.Single {
		s.Store.Write(ctx, b)
		return
	}
	shard := keyOf(b.Writes[0].Request)[0]
	writes := slices.DeleteFunc(slices.Clone(b.Writes), func(w *router.Write) bool {
		w.Err = map[string]error{"s denied": auth.ErrPermissionDenied, "s outdated": router.ErrOutdated}[path.Dir(keyOf(w.Request))]
		if c, ok := w.Request.(*lockcmd.Command); ok && (len(c.GetGrants()) > 0 || c.GetCheck().GetRequired()) {
			w.Err = router.ForRetry
		}
		return w.Err != nil
	})
	b.Waiting()
	s.mu.Lock()
	results, hook := make([]any, len(writes)), s.hook
	s.sizes = append(s.sizes, len(writes))
	for i, w := range writes {
		results[i] = s.apply(ctx, w.Request)
	}
	s.mu.Unlock()
	if hook != nil && shard == 's' && len(writes) > 0 {
		b.Fail(hook(ctx))
	}
	for i, w := range writes {
		if w.Err == nil {
			w.Result = results[i]
		}
	}
	b.Fail(router.ForRetry)
}

// apply returns nil for a rejected write.
func (s *batchingStore) apply(ctx context.Context, request proto.Message) any {
	switch r := request.(type) {
	case *pb.TxnRequest:
		if resp, err := router.WriteOne[*pb.TxnResponse](ctx, s.Store, r, router.WithinQuota); err == nil {
			return resp
		}
	case *lockcmd.Command:
		ahead, _ := s.Read(ctx, router.Query{Range: &pb.RangeRequest{Key: r.Queue().Start, RangeEnd: r.Queue().End}})
		if resp, err := router.WriteOne[*pb.TxnResponse](ctx, s.Store, r.Txn(), router.WithinQuota); resp.GetSucceeded() {
			return &lockcmd.Result{Header: resp.Header, Status: lockcmd.Applied, Clear: ahead.GetCount() == 0}
		} else if err == nil {
			return &lockcmd.Result{Status: lockcmd.Stale}
		}
	}
	return nil
}

func (s *batchingStore) setHook(hook func(context.Context) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hook = hook
}

// hold delays the outcomes on shard 's'.
func (s *batchingStore) hold() (release func()) {
	released := make(chan struct{})
	s.setHook(func(ctx context.Context) error {
		select {
		case <-released:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	})
	return func() { close(released) }
}

// acquireAll starts one batch of blocking acquires, and returns the first ID once the server is idle.
func (s *rawStream) acquireAll(names ...string) uint64 {
	calls := make([]*latchkeyv1.Call, len(names))
	for i, name := range names {
		calls[i] = s.acquire(name)
		calls[i].GetAcquire().SkipRenewal = true
	}
	defer synctest.Wait()
	return s.start(calls...) - uint64(len(names)) + 1
}

func (l *limited) wantEntries(want int64) {
	l.t.Helper()
	synctest.Wait()
	resp, err := l.Range(l.t.Context(), &pb.RangeRequest{Key: []byte("s"), RangeEnd: []byte("t")})
	check(l.t, err)
	diff(l.t, want, resp.GetCount())
}

func TestGroupsShareAWriteAndCountEachCall(t *testing.T) {
	withLimits(t, budget.Limits{Writes: 3 * groupsPerWindow}, func(l *limited) {
		s, release := openRawStream(l.t, l.dial()), l.batches.hold()
		first := s.acquireAll("s1", "s1", "s2", "s3")
		diff(l.t, []int{1, 3}, slices.Sorted(slices.Values(l.batches.sizes)))
		diff(l.t, int64(4), l.budgets.Waiters.Usage().Used)
		release()
		held := s.entry(first)
		synctest.Wait()
		diff(l.t, int64(1), l.budgets.Waiters.Usage().Used)

		defer l.exhaust(l.budgets.Calls)()
		s.result(s.start(removeCall(held), removeCall(s.entry(first+2))))
		s.entry(first + 1)
		diff(l.t, 2, l.batches.sizes[2])
	})
}

func TestGroupWithoutRoomIsAdmittedCallByCall(t *testing.T) {
	withHolder(t, budget.Limits{Streams: 8}, func(l *limited, s *rawStream, _ *latchkeyv1.QueueEntry) {
		s.acquireAll(slices.Repeat([]string{"a"}, 7)...)
		s.wantWaiters(6)
		diff(l.t, uint64(1), l.budgets.Waiters.Usage().Refusals)
	})
}

func TestSlowGroupDelaysNoOtherCall(t *testing.T) {
	withLimits(t, budget.Limits{}, func(l *limited) {
		s, began := openRawStream(l.t, l.dial()), time.Now()
		defer l.batches.hold()()
		declined, invalid := tryCall("s2"), s.acquire("s3")
		declined.GetAcquire().BlockTimeMs, invalid.GetAcquire().Permits = 1, 1
		last := s.start(s.acquire("s1"), declined, invalid, s.acquire("other shard"))
		s.entry(last)
		s.entry(last - 2)
		diff(l.t, codes.InvalidArgument, status.Code(s.errorOf(last-1)))
		diff(l.t, 3, len(s.results))
		diff(l.t, time.Duration(0), time.Since(began))
	})
}

func TestCancellationInAGroup(t *testing.T) {
	withLimits(t, budget.Limits{}, func(l *limited) {
		s, release := openRawStream(l.t, l.dial()), l.batches.hold()
		first := s.acquireAll("s1", "s2")
		check(l.t, s.Send(&latchkeyv1.CallBatch{Cancel: []uint64{first, first}}))
		l.wantEntries(2) // the cleanup waits for the outcome
		time.Sleep(2 * lock.MaxDeparture)
		release()
		diff(l.t, codes.Canceled, status.Code(s.errorOf(first)))
		held := s.entry(first + 1)
		l.wantEntries(1)

		l.batches.hold()
		last := s.start(removeCall(held), removeCall(held))
		synctest.Wait()
		check(l.t, s.Send(&latchkeyv1.CallBatch{Cancel: []uint64{last - 1, last}}))
		diff(l.t, codes.Canceled, status.Code(s.errorOf(last)))
	})
}

func TestBrokenStreamWithdrawsAGroup(t *testing.T) {
	for _, wait := range []time.Duration{0, 2 * lock.MaxDeparture} {
		withLimits(t, budget.Limits{}, func(l *limited) {
			s, release := openRawStream(l.t, l.dial()), l.batches.hold()
			s.acquireAll("s1", "s1", "s2")
			s.hangUp()
			l.wantEntries(3)
			time.Sleep(wait)
			release()
			l.wantEntries(0)
		})
	}
}

func TestUnknownOutcomeOfAGroup(t *testing.T) {
	for want, hook := range map[codes.Code]func(context.Context) error{
		codes.Unavailable:            func(context.Context) error { return raft.ErrTimeout },
		status.Code(apierr.ErrPanic): func(context.Context) error { panic("in the store") },
	} {
		withLimits(t, budget.Limits{}, func(l *limited) {
			s := openRawStream(l.t, l.dial())
			removed, released := s.entry(s.acquireAll("s1")), s.entry(s.acquireAll("s2"))
			l.batches.setHook(hook)
			last := s.start(s.acquire("s3"), s.acquire("s4"), removeCall(removed),
				&latchkeyv1.Call{Request: &latchkeyv1.Call_Release{Release: &latchkeyv1.ReleaseRequest{LockKey: "s2", FencingToken: released.GetFencingToken()}}})
			for i := range uint64(4) {
				diff(l.t, want, status.Code(s.errorOf(last-i)))
			}
			l.wantEntries(0)
		})
	}
}

func TestRejectedCallDoesNotWaitForItsGroup(t *testing.T) {
	withLimits(t, budget.Limits{}, func(l *limited) {
		s := openRawStream(l.t, l.dial())
		defer l.batches.hold()()
		first := s.acquireAll("s denied", "s outdated", "s1")
		diff(l.t, codes.PermissionDenied, status.Code(s.errorOf(first)))
		s.entry(first + 1) // it is authorized again, as a single write
		diff(l.t, 2, len(s.results))
	})
}

func TestGroupCountsAgainstTheQuotaAsAWhole(t *testing.T) {
	store := new(batchingStore)
	const keyOverhead = 256
	k := newNode(t).config(t, func(c *setup) {
		store.Store, c.Store, c.QuotaBytes = c.Store, store, c.Storage.DBSize()+3*keyOverhead
	}).Keyspace
	b := router.Batch{Mode: router.Grouped, Waiting: func() {}}
	for _, key := range [][]byte{[]byte("a/1"), []byte("b/1"), []byte("c/1")} {
		b.Writes = append(b.Writes, &router.Write{Request: &lockcmd.Command{Key: key, Ops: []*lockcmd.Op{{Key: key}}}})
	}
	k.Write(t.Context(), b)
	diff(t, []int{2}, store.sizes)
	diff(t, router.ForQuota, keyspace.Declined(b.Writes[2].Err))
}

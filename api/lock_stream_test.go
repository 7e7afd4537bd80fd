package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// rawStream is a lock stream that reads only on demand.
type rawStream struct {
	latchkeyv1.LockStream_OpenClient

	t       *testing.T
	locks   latchkeyv1.LocksClient
	hangUp  context.CancelFunc
	lastID  uint64
	results map[uint64]*latchkeyv1.CallResult
	waiting []uint64
}

func openRawStream(t *testing.T, conn *grpc.ClientConn) *rawStream {
	t.Helper()
	return openRawStreamWith(t.Context(), t, conn, 1000)
}

func openRawStreamWith(ctx context.Context, t *testing.T, conn *grpc.ClientConn, wantIntervalMs int64) *rawStream {
	t.Helper()
	ctx, hangUp := context.WithTimeout(ctx, 5*time.Minute)
	stream, err := latchkeyv1.NewLockStreamClient(conn).Open(ctx)
	check(t, err)
	s := &rawStream{
		LockStream_OpenClient: stream, t: t, locks: latchkeyv1.NewLocksClient(conn), hangUp: hangUp, results: map[uint64]*latchkeyv1.CallResult{},
	}
	diff(t, &latchkeyv1.Heartbeat{MemberId: testMember, IntervalMs: wantIntervalMs}, s.next().GetHeartbeat())
	return s
}

// start sends calls in one batch and returns the last ID.
func (s *rawStream) start(calls ...*latchkeyv1.Call) uint64 {
	s.t.Helper()
	for _, c := range calls {
		s.lastID++
		c.Id = s.lastID
	}
	check(s.t, s.Send(&latchkeyv1.CallBatch{Calls: calls}))
	return s.lastID
}

func (s *rawStream) next() *latchkeyv1.ResultBatch {
	s.t.Helper()
	batch, err := s.Recv()
	check(s.t, err)
	s.waiting = append(s.waiting, batch.GetWaiting()...)
	for _, r := range batch.GetResults() {
		if s.results[r.GetId()] != nil {
			s.t.Fatalf("a second result: %v", r)
		}
		s.results[r.GetId()] = r
	}
	return batch
}

func (s *rawStream) errorOf(id uint64) error {
	s.t.Helper()
	for s.results[id] == nil {
		s.next()
	}
	decoded := status.New(codes.OK, "").Proto()
	check(s.t, proto.Unmarshal(s.results[id].GetError(), decoded))
	return status.ErrorProto(decoded)
}

func (s *rawStream) result(id uint64) *latchkeyv1.CallResult {
	s.t.Helper()
	check(s.t, s.errorOf(id))
	return s.results[id]
}

// wait starts a call that has to wait.
func (s *rawStream) wait(c *latchkeyv1.Call) uint64 {
	s.t.Helper()
	id := s.start(c)
	for !slices.Contains(s.waiting, id) {
		if s.next(); s.results[id] != nil {
			s.t.Fatalf("the call did not wait: %v", s.results[id])
		}
	}
	return id
}

func (s *rawStream) end() (err error) {
	for err == nil {
		_, err = s.Recv()
	}
	return err
}

// acquire returns a blocking acquire with a new session.
func (s *rawStream) acquire(name string) *latchkeyv1.Call {
	session, err := s.locks.OpenSession(s.t.Context(), &latchkeyv1.OpenSessionRequest{TtlMs: 3600_000})
	check(s.t, err)
	return acquireCall(&latchkeyv1.AcquireRequest{LockKey: name, SessionId: session.GetSessionId(), RequestId: "r", BlockTimeMs: 3600_000})
}

func (s *rawStream) entry(acquire uint64) *latchkeyv1.QueueEntry {
	s.t.Helper()
	g := s.result(acquire).GetAcquire().GetGrants()[0]
	return &latchkeyv1.QueueEntry{Key: fmt.Appendf(nil, "%s/%x", g.GetLockKey(), g.GetSessionId()), FencingToken: g.GetFencingToken()}
}

func (s *rawStream) wantWaiters(want int) {
	s.t.Helper()
	synctest.Wait()
	l, err := s.locks.Get(s.t.Context(), &latchkeyv1.GetRequest{LockKey: "a"})
	check(s.t, err)
	diff(s.t, want, len(l.GetWaiters()))
}

func acquireCall(r *latchkeyv1.AcquireRequest) *latchkeyv1.Call {
	return &latchkeyv1.Call{Request: &latchkeyv1.Call_Acquire{Acquire: r}}
}

func removeCall(e *latchkeyv1.QueueEntry) *latchkeyv1.Call {
	return &latchkeyv1.Call{Request: &latchkeyv1.Call_Remove{Remove: e}}
}

func monitorCall(e *latchkeyv1.QueueEntry) *latchkeyv1.Call {
	return &latchkeyv1.Call{Request: &latchkeyv1.Call_Monitor{Monitor: e}}
}

func tryCall(name string) *latchkeyv1.Call {
	return acquireCall(&latchkeyv1.AcquireRequest{LockKey: name, LeaseTimeMs: 5000})
}

func renewalCall(session int64) *latchkeyv1.Call {
	return &latchkeyv1.Call{Request: &latchkeyv1.Call_RenewSession{RenewSession: &latchkeyv1.RenewSessionRequest{SessionId: session}}}
}

// withHolder runs a test with a stream that holds the lock "a".
func withHolder(t *testing.T, limits budget.Limits, test func(*limited, *rawStream, *latchkeyv1.QueueEntry)) {
	t.Helper()
	withLimits(t, limits, func(l *limited) {
		s := openRawStream(l.t, l.dial())
		test(l, s, s.entry(s.start(s.acquire("a"))))
	})
}

func TestStreamCallsAreIndependent(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, held *latchkeyv1.QueueEntry) {
		cancelled, waiter, monitor := s.wait(s.acquire("a")), s.wait(s.acquire("a")), s.wait(monitorCall(held))
		check(l.t, s.Send(&latchkeyv1.CallBatch{Cancel: []uint64{cancelled, cancelled, 1, 999}}))
		diff(l.t, codes.Canceled, status.Code(s.errorOf(cancelled)))
		s.result(s.start(removeCall(&latchkeyv1.QueueEntry{Key: held.GetKey(), FencingToken: held.GetFencingToken() + 1})))
		s.wantWaiters(1)

		s.start(removeCall(held))
		s.result(monitor)
		token := s.entry(waiter).GetFencingToken()
		renewed := s.result(s.start(&latchkeyv1.Call{Request: &latchkeyv1.Call_Renew{Renew: &latchkeyv1.RenewRequest{LockKey: "a", FencingToken: token}}}))
		diff(l.t, int64(3600_000), renewed.GetRenew().GetLeaseTimeMs())

		last := s.wait(s.acquire("a"))
		s.start(&latchkeyv1.Call{Request: &latchkeyv1.Call_Release{Release: &latchkeyv1.ReleaseRequest{LockKey: "a", FencingToken: token}}})
		check(l.t, s.CloseSend())
		s.entry(last)
		if err := s.end(); !errors.Is(err, io.EOF) {
			l.t.Fatal(err)
		}
	})
}

func TestStreamCallsFailAsUnaryCalls(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, _ *latchkeyv1.QueueEntry) {
		for _, r := range []*latchkeyv1.AcquireRequest{{}, {LockKey: "b", SessionId: 7}, {LockKey: "b", LeaseTimeMs: -1}} {
			_, want := s.locks.Acquire(l.t.Context(), r)
			diff(l.t, status.Convert(want).Proto(), status.Convert(s.errorOf(s.start(acquireCall(r)))).Proto())
		}
		for _, c := range []*latchkeyv1.Call{removeCall(nil), monitorCall(&latchkeyv1.QueueEntry{Key: []byte("k")})} {
			diff(l.t, codes.InvalidArgument, status.Code(s.errorOf(s.start(c))))
		}
		diff(l.t, codes.Unimplemented, status.Code(s.errorOf(s.start(&latchkeyv1.Call{}))))

		families, err := l.server.config.Metrics.Gather()
		check(l.t, err)
		var acquires float64
		for _, f := range families {
			for _, m := range f.GetMetric() {
				if f.GetName() == "grpc_server_handled_total" && strings.Contains(m.String(), `"Acquire"`) {
					acquires += m.GetCounter().GetValue()
				}
			}
		}
		diff(l.t, 7.0, acquires)
	})
}

func TestStreamChecksEachCallsToken(t *testing.T) {
	r := start(t, nil)
	s := openRawStream(t, r.conn)
	session := s.acquire("a").GetAcquire().GetSessionId()
	r.enableUsers(t)
	wantStatus(t, s.errorOf(s.start(renewalCall(session))), codes.InvalidArgument, "etcdserver: user name is empty")
	check(t, s.Send(&latchkeyv1.CallBatch{Token: r.token(t, "root")}))
	s.result(s.start(renewalCall(session)))
	check(t, s.Send(&latchkeyv1.CallBatch{Token: "expired"}))
	entry := &latchkeyv1.QueueEntry{Key: []byte("k"), FencingToken: 1}
	for _, c := range []*latchkeyv1.Call{renewalCall(session), removeCall(entry), monitorCall(entry), tryCall("k")} {
		wantStatus(t, s.errorOf(s.start(c)), codes.Unauthenticated, "etcdserver: invalid auth token")
	}
}

func TestBrokenStreamIsADisconnect(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, held *latchkeyv1.QueueEntry) {
		other := openRawStream(l.t, l.dial())
		kept := other.acquire("a")
		kept.GetAcquire().KeepPosition = true
		other.wait(other.acquire("a"))
		other.wait(kept)
		s.wait(s.acquire("a"))
		other.hangUp()
		s.wantWaiters(2)
		retry := s.wait(kept)
		s.start(removeCall(held))
		s.entry(retry)
	})
}

func TestStreamEndsWithTheServer(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, held *latchkeyv1.QueueEntry) {
		s.wait(s.acquire("a"))
		s.wait(monitorCall(held))
		l.server.streams.end()
		_, err := s.Recv()
		diff(l.t, codes.Unavailable, status.Code(err))
		s2, err := l.Range(l.t.Context(), &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
		check(l.t, err)
		diff(l.t, int64(2), s2.GetCount()) // the waiter is parked
	})
}

func TestMalformedStream(t *testing.T) {
	garbage := new(latchkeyv1.CallBatch)
	garbage.ProtoReflect().SetUnknown([]byte{0x0a, 0x7f})
	for text, c := range map[string]struct {
		batch *latchkeyv1.CallBatch
		code  codes.Code
	}{
		"cannot decode":          {garbage, codes.InvalidArgument},
		"must be greater than 1": {&latchkeyv1.CallBatch{Calls: []*latchkeyv1.Call{{Id: 1}}}, codes.InvalidArgument},
		"send at most 1024":      {&latchkeyv1.CallBatch{Calls: slices.Repeat([]*latchkeyv1.Call{{}}, 1025)}, codes.ResourceExhausted},
		"vs. 65536":              {&latchkeyv1.CallBatch{Token: strings.Repeat("x", 64<<10)}, codes.ResourceExhausted},
	} {
		withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, _ *latchkeyv1.QueueEntry) {
			bad := openRawStream(l.t, l.dial())
			bad.wait(bad.acquire("a"))
			check(l.t, bad.Send(c.batch))
			if err := bad.end(); status.Code(err) != c.code || !strings.Contains(err.Error(), text) {
				l.t.Errorf("%v, want %v and %q", err, c.code, text)
			}
			s.wantWaiters(0)
		})
	}
}

func TestUnreadStream(t *testing.T) {
	withHolder(t, budget.Limits{Responses: 256 << 10}, func(l *limited, s *rawStream, _ *latchkeyv1.QueueEntry) {
		s.entry(s.start(acquireCall(&latchkeyv1.AcquireRequest{LockKey: "b", LeaseTimeMs: 3600_000, Metadata: strings.Repeat("m", 4000)})))
		deaf := openRawStream(l.t, l.dial())
		var sent atomic.Uint64
		go func() {
			for err := error(nil); err == nil; {
				batch := new(latchkeyv1.CallBatch)
				for range 500 {
					c := tryCall("b")
					c.Id, batch.Calls = sent.Add(1), append(batch.Calls, c)
				}
				err = deaf.Send(batch)
			}
		}()
		l.want(l.budgets.Calls, false, 0) // returns only once the server has stopped reading
		l.want(l.budgets.Responses, true, 0)
		s.entry(s.start(s.acquire("c")))

		time.Sleep(13 * time.Second)
		l.want(l.budgets.Responses, false, 0)
		if err := deaf.end(); status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "not read for 10s") {
			l.t.Fatal(err)
		}
	})
}

func TestStreamRenewsBesideFullBudgets(t *testing.T) {
	withHolder(t, budget.Limits{Calls: 4, Streams: 4, Watchers: 32}, func(l *limited, s *rawStream, held *latchkeyv1.QueueEntry) {
		for range 3 {
			s.wait(s.acquire("a"))
		}
		s.wait(monitorCall(held))
		refused := s.acquire("a")
		for _, c := range []*latchkeyv1.Call{refused, monitorCall(held)} {
			wantStatus(l.t, s.errorOf(s.start(c)), codes.Unknown, "etcdserver: too many requests")
		}
		defer l.stall(1, func() { s.start(tryCall("k"), tryCall("k"), tryCall("k"), tryCall("k"), tryCall("k")) })()
		l.want(l.budgets.Calls, true, 2)
		s.result(s.start(renewalCall(refused.GetAcquire().GetSessionId())))
		s.result(s.start(removeCall(held)))
	})
}

func TestMonitorMissesNoLoss(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, held *latchkeyv1.QueueEntry) {
		// Neither a compaction nor a rewrite is a loss.
		l.fill("k", 1)
		_, err := l.Compact(l.t.Context(), &pb.CompactionRequest{Revision: l.Revision()})
		check(l.t, err)
		l.loseHistory(string(held.GetKey()))
		monitor := s.wait(monitorCall(held))
		l.fill(string(held.GetKey()), 1)
		if batch := s.next(); len(batch.GetResults())+len(batch.GetWaiting()) > 0 {
			l.t.Fatal(batch)
		}
		_, err = l.DeleteRange(l.t.Context(), &pb.DeleteRangeRequest{Key: held.GetKey()})
		check(l.t, err)
		s.result(monitor)

		// A late monitor is not fooled by a new entry with the same key.
		l.fill(string(held.GetKey()), 1)
		s.result(s.start(monitorCall(held)))
	})
}

func TestHeartbeatsExposeLag(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, held *latchkeyv1.QueueEntry) {
		s.wait(monitorCall(held))
		for range 20 {
			other := openRawStream(l.t, l.dial())
			other.wait(other.acquire("a"))
		}
		after := func(heartbeats int) (lagging [][]byte) {
			for range heartbeats {
				lagging = s.next().GetHeartbeat().GetLagging()
			}
			return lagging
		}
		var reads atomic.Int64
		l.set(func() { l.before = func(context.Context) { reads.Add(1) } })
		if lagging := after(10); lagging != nil || reads.Load() > 10 {
			l.t.Fatalf("a healthy node made %d reads in 10 s, and lags at %q", reads.Load(), lagging)
		}
		healed := make(chan struct{})
		l.set(func() { l.before = func(context.Context) { <-healed } })
		diff(l.t, [][]byte{held.GetKey()}, after(3))
		close(healed)
		diff(l.t, 0, len(after(1)))
	})
}

func TestIdleStreamGetsFewHeartbeats(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, _ *latchkeyv1.QueueEntry) {
		gap := func() time.Duration {
			began := time.Now()
			diff(l.t, true, s.next().GetHeartbeat() != nil)
			return time.Since(began)
		}
		gap()
		diff(l.t, 10*time.Second, gap())
		time.Sleep(2 * time.Second)
		l.set(func() { l.before = func(ctx context.Context) { <-ctx.Done() } })
		s.start(monitorCall(&latchkeyv1.QueueEntry{Key: []byte("slow"), FencingToken: 1}))
		diff(l.t, []time.Duration{time.Second, time.Second}, []time.Duration{gap(), gap()})
	})
}

func TestTryRemovesACancelledWaiter(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, _ *latchkeyv1.QueueEntry) {
		call := s.acquire("a")
		call.GetAcquire().KeepPosition = true
		id := s.wait(call)
		check(l.t, s.Send(&latchkeyv1.CallBatch{Cancel: []uint64{id}}))
		diff(l.t, codes.Canceled, status.Code(s.errorOf(id)))
		s.wantWaiters(1)
		call.GetAcquire().BlockTimeMs = 0
		s.result(s.start(call))
		s.wantWaiters(0)
	})
}

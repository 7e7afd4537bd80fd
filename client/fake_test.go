package client

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
)

const fakeTTL = time.Minute

// fake is a session in fake time. Interceptors play a server that grants every lock, and stores only the last
// candidate's key.
type fake struct {
	*Session

	clock      testClock
	clockReads atomic.Int64
	// Streams, or unary calls other than those for the lease, get no responses while these are set.
	streamFrozen, unaryFrozen atomic.Bool
	// leaseFrozen does the same for unaryRenewals.
	leaseFrozen   atomic.Bool
	unaryRenewals atomic.Int64
	// unaryLosses is the number of further unary calls that get no response.
	unaryLosses   atomic.Int64
	unaryAcquires atomic.Int64
	revocations   atomic.Int64
	candidate     atomic.Pointer[mvccpb.KeyValue]
	// failure, if set, is the result of acquires and removals on a stream.
	failure atomic.Pointer[error]
	// A send on hangUp ends a stream.
	hangUp chan struct{}
	// onCall, if set, runs before the response to a call on a stream.
	onCall atomic.Pointer[func(*latchkeyv1.Call)]
	// monitors receives the monitors, which wait until the test reports a deletion.
	monitors chan fakeMonitor
}

type fakeMonitor struct {
	key     string
	began   time.Time
	deleted func()
}

// interceptedClient returns an etcd client that never connects, so that the interceptors play the server.
// It must be called in a synctest bubble.
func interceptedClient(t *testing.T, unary grpc.UnaryClientInterceptor, stream grpc.StreamClientInterceptor) *clientv3.Client {
	t.Helper()
	etcd, err := clientv3.New(clientv3.Config{
		Endpoints: []string{"127.0.0.1:1"}, Logger: etcdlog.New(slog.New(slog.DiscardHandler)),
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed }),
			grpc.WithChainUnaryInterceptor(unary), grpc.WithChainStreamInterceptor(stream),
		},
	})
	check(t, err)
	t.Cleanup(func() { _ = etcd.Close(); time.Sleep(time.Minute) })
	return etcd
}

// newFake must be called in a synctest bubble.
func newFake(t *testing.T) *fake {
	t.Helper()
	f := &fake{clock: testClock{began: time.Now()}, monitors: make(chan fakeMonitor, 1000), hangUp: make(chan struct{})}
	etcd := interceptedClient(t, f.unary, f.stream)
	connectionsOf(etcd).suspend = &suspendCheck{clock: func() time.Duration { f.clockReads.Add(1); return f.clock.now() }}
	f.Session = open(t, New(etcd), fakeTTL, "")
	return f
}

func (f *fake) hold(t *testing.T, name string) *Grant {
	t.Helper()
	g, err := f.Acquire(t.Context(), name)
	check(t, err)
	return g
}

// suspend lets the lease expire without running a timer.
func (f *fake) suspend() { f.clock.stopped.Add(int64(fakeTTL)) }

func (f *fake) freeze() {
	f.streamFrozen.Store(true)
	f.unaryFrozen.Store(true)
}

func (f *fake) sweeps(name string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.slots[name] != nil && f.slots[name].sweeping
}

var fakeGrant = &latchkeyv1.CallResult_Acquire{
	Acquire: &latchkeyv1.AcquireResponse{Acquired: true, Revision: 7, Grants: []*latchkeyv1.Grant{{FencingToken: 7}}},
}

func (f *fake) unary(ctx context.Context, _ string, req, resp any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
	switch resp := resp.(type) {
	case *pb.LeaseGrantResponse:
		resp.Header, resp.ID, resp.TTL = new(pb.ResponseHeader), 0xab, int64(fakeTTL.Seconds())
		return nil
	case *pb.LeaseRevokeResponse:
		f.revocations.Add(1)
		resp.Header = new(pb.ResponseHeader)
		return nil
	case *latchkeyv1.Session:
		resp.SessionId, resp.TtlMs = 0xab, fakeTTL.Milliseconds()
		if f.unaryRenewals.Add(1); f.leaseFrozen.Load() {
			<-ctx.Done()
		}
		return ctx.Err()
	case *pb.RangeResponse:
		resp.Header = new(pb.ResponseHeader)
		if kv := f.candidate.Load(); kv != nil {
			resp.Kvs = append(resp.Kvs, kv)
		}
	case *pb.MemberListResponse:
		resp.Header = new(pb.ResponseHeader)
	case *pb.TxnResponse:
		resp.Header = new(pb.ResponseHeader)
		txn, _ := req.(*pb.TxnRequest)
		resp.Responses = f.campaign(txn)
	case *latchkeyv1.AcquireResponse:
		f.unaryAcquires.Add(1)
		resp.Acquired, resp.Revision, resp.Grants = true, 7, fakeGrant.Acquire.Grants
	}
	if f.unaryFrozen.Load() || f.unaryLosses.Add(-1) >= 0 {
		<-ctx.Done()
	}
	return status.FromContextError(ctx.Err()).Err()
}

// campaign stores and returns the key that a transaction puts, if there is one.
func (f *fake) campaign(txn *pb.TxnRequest) []*pb.ResponseOp {
	for _, op := range txn.GetSuccess() {
		if put := op.GetRequestPut(); put != nil {
			kv := &mvccpb.KeyValue{Key: put.Key, Value: put.Value, Lease: put.Lease, CreateRevision: 7}
			f.candidate.Store(kv)
			return []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseRange{ResponseRange: &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{kv}}}}}
		}
	}
	return nil
}

func (f *fake) stream(ctx context.Context, _ *grpc.StreamDesc, _ *grpc.ClientConn, _ string, _ grpc.Streamer, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	s := &fakeStream{f: f, ctx: ctx, batches: make(chan *latchkeyv1.ResultBatch, 1000)}
	s.respond(&latchkeyv1.ResultBatch{Heartbeat: &latchkeyv1.Heartbeat{MemberId: 1, IntervalMs: 1000}})
	return s, nil
}

type fakeStream struct {
	grpc.ClientStream

	f       *fake
	ctx     context.Context
	batches chan *latchkeyv1.ResultBatch
}

func (s *fakeStream) respond(b *latchkeyv1.ResultBatch) {
	if !s.f.streamFrozen.Load() {
		s.batches <- b
	}
}

func (s *fakeStream) Context() context.Context { return s.ctx }

func (s *fakeStream) Header() (metadata.MD, error) { return nil, nil }

func (s *fakeStream) SendMsg(m any) error {
	batch, _ := m.(*latchkeyv1.CallBatch)
	for _, c := range batch.GetCalls() {
		if hook := s.f.onCall.Load(); hook != nil {
			(*hook)(c)
		}
		result := &latchkeyv1.ResultBatch{Results: []*latchkeyv1.CallResult{{Id: c.GetId()}}}
		if c.GetMonitor() != nil {
			s.respond(&latchkeyv1.ResultBatch{Waiting: []uint64{c.GetId()}})
			s.f.monitors <- fakeMonitor{string(c.GetMonitor().GetKey()), time.Now(), func() { s.respond(result) }}
			continue
		}
		if c.GetAcquire() != nil {
			result.Results[0].Response = fakeGrant
		}
		if err := s.f.failure.Load(); err != nil && c.GetRenewSession() == nil {
			encoded, _ := proto.Marshal(status.Convert(*err).Proto())
			result.Results[0].Response = &latchkeyv1.CallResult_Error{Error: encoded}
		}
		s.respond(result)
	}
	return nil
}

func (s *fakeStream) RecvMsg(m any) error {
	select {
	case b := <-s.batches:
		if into, ok := m.(*latchkeyv1.ResultBatch); ok {
			into.Results, into.Waiting, into.Heartbeat = b.Results, b.Waiting, b.Heartbeat
		}
		return nil
	case <-s.f.hangUp:
		return errUnavailable
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

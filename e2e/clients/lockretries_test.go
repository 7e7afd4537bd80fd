//go:build integration

package clients

import (
	"context"
	"errors"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/namespace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// redial returns another client of the same server.
func (l *locks) redial(opts ...grpc.DialOption) *locks {
	return l.via(l.etcd.Endpoints(), opts...)
}

// delayer holds back one request and applies it later.
type delayer struct {
	// armed makes it hold back the next matching request.
	armed atomic.Bool
	match func(request any) bool
	// timeOut makes the caller see a timeout at once. Otherwise it waits, as on a frozen node.
	timeOut bool
	// apply delivers a function that sends the request.
	apply chan func()
	// conn sends it. The client may have used a spare connection, and closed that since.
	conn *grpc.ClientConn
}

func (l *locks) delaying(match func(any) bool, timeOut bool) (*locks, *delayer) {
	d := &delayer{match: match, timeOut: timeOut, apply: make(chan func(), 1), conn: l.etcd.ActiveConnection()}
	return l.redial(grpc.WithChainUnaryInterceptor(d.intercept), grpc.WithChainStreamInterceptor(d.interceptStream)), d
}

func (d *delayer) intercept(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if !d.match(req) || !d.armed.Swap(false) {
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	late, result := proto.Clone(reply.(proto.Message)), make(chan error, 1)
	d.apply <- func() { result <- invoke(context.WithoutCancel(ctx), method, req, late, d.conn) }
	if d.timeOut {
		return rpctypes.ErrGRPCTimeout
	}
	select {
	case err := <-result:
		proto.Merge(reply.(proto.Message), late)
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (d *delayer) interceptStream(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := open(ctx, desc, cc, method, opts...)
	if method != latchkeyv1.LockStream_Open_FullMethodName {
		return s, err
	}
	return &delayingStream{ClientStream: s, d: d, late: make(chan *latchkeyv1.CallResult, 8)}, err
}

// delayingStream holds back a call of a lock stream, and runs it later on another stream.
type delayingStream struct {
	grpc.ClientStream

	d *delayer
	// late has results to add to the next message.
	late chan *latchkeyv1.CallResult
}

func (s *delayingStream) SendMsg(m any) error {
	batch := m.(*latchkeyv1.CallBatch)
	batch.Calls = slices.DeleteFunc(batch.Calls, func(c *latchkeyv1.Call) bool {
		matches := c.GetAcquire() != nil && s.d.match(c.GetAcquire()) || c.GetRemove() != nil && s.d.match(&pb.DeleteRangeRequest{})
		if !matches || !s.d.armed.Swap(false) {
			return false
		}
		if s.d.timeOut {
			timeout := must(proto.Marshal(status.Convert(rpctypes.ErrGRPCTimeout).Proto()))
			s.late <- &latchkeyv1.CallResult{Id: c.GetId(), Response: &latchkeyv1.CallResult_Error{Error: timeout}}
		}
		s.d.apply <- func() { s.run(c) }
		return true
	})
	return s.ClientStream.SendMsg(batch)
}

func (s *delayingStream) run(c *latchkeyv1.Call) {
	other := must(latchkeyv1.NewLockStreamClient(s.d.conn).Open(context.Background()))
	must(0, other.Send(&latchkeyv1.CallBatch{Calls: []*latchkeyv1.Call{c}}))
	must(0, other.CloseSend())
	for batch, err := other.Recv(); err == nil; batch, err = other.Recv() {
		if len(batch.GetResults()) > 0 && !s.d.timeOut {
			s.late <- batch.GetResults()[0]
		}
	}
}

func (s *delayingStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if batch := m.(*latchkeyv1.ResultBatch); len(s.late) > 0 {
		batch.Results = append(batch.Results, <-s.late)
	}
	return err
}

func deletes(request any) bool {
	txn, isTxn := request.(*pb.TxnRequest)
	_, plain := request.(*pb.DeleteRangeRequest)
	return plain || isTxn && txn.Success[0].GetRequestDeleteRange() != nil
}

func writesEntry(request any) bool {
	txn, isTxn := request.(*pb.TxnRequest)
	_, acquire := request.(*latchkeyv1.AcquireRequest)
	return acquire || isTxn && txn.Success[0].GetRequestPut() != nil
}

func TestLockClientLateDelete(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		holder := l.acquire(l.open())
		slow, d := l.delaying(deletes, true)
		s := slow.open()
		d.armed.Store(true)
		ctx, cancel := context.WithCancel(l.Context())
		go s.Acquire(ctx, l.name)
		l.queued(2)
		cancel()
		apply := <-d.apply
		l.queued(1)
		l.release(holder)
		g := l.acquire(s)
		apply()
		if must(l.etcd.Get(l.Context(), g.Key())).Count != 1 {
			l.Error("the cleanup of a cancelled acquire deleted a later grant")
		}
	})
}

// An attempt that is applied after the release must not hold the lock for the life of the session.
func TestLockClientLateAcquire(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		for _, timeOut := range []bool{false, true} {
			slow, d := l.delaying(writesEntry, timeOut)
			s := slow.open()
			l.release(l.acquire(s)) // detects the kind of server
			d.armed.Store(true)
			l.release(l.acquire(s))
			(<-d.apply)()
			l.queued(0)

			// Nor may the next acquire adopt its entry, which has another mode.
			d.armed.Store(true)
			l.release(l.acquire(s, client.Shared()))
			(<-d.apply)()
			g := l.acquire(s)
			if _, err := l.open().TryAcquire(l.Context(), l.name, client.Shared()); !errors.Is(err, client.ErrNotAcquired) {
				l.Errorf("shared acquire of an exclusive lock: %v", err)
			}
			l.release(g)
		}
	})
}

func TestLockClientLateProclaim(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		slow, d := l.delaying(writesEntry, true)
		leader := must(slow.open().Campaign(l.Context(), l.name, "a"))
		d.armed.Store(true)
		if err := errors.Join(leader.Proclaim(l.Context(), "b"), leader.Proclaim(l.Context(), "c")); err != nil {
			l.Error(err)
		}
		(<-d.apply)()
		if got := must(l.etcd.Get(l.Context(), leader.Key())).Kvs[0].Value; string(got) != "c" {
			l.Errorf("the value is %q, want c", got)
		}
	})
}

func TestLockClientReleaseWithEndedContext(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		s := l.open()
		g := l.acquire(s)
		_ = g.Release(g.Context())
		l.queued(0)
		g = l.acquire(s)
		_ = g.Release(g.Context())
		if _, err := s.TryAcquire(l.Context(), l.name); err != nil {
			l.Errorf("the pending release blocks the session: %v", err)
		}
	})
}

func TestLockClientNamespace(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		in := l.redial()
		in.etcd.KV = namespace.NewKV(in.etcd.KV, "team/")
		in.etcd.Watcher = namespace.NewWatcher(in.etcd.Watcher, "team/")
		in.etcd.Lease = namespace.NewLease(in.etcd.Lease, "team/")
		session := must(concurrency.NewSession(in.etcd))
		defer session.Close()
		for range 2 {
			g := in.acquire(in.open())
			if err := concurrency.NewMutex(session, l.name).TryLock(l.Context()); !errors.Is(err, concurrency.ErrLocked) {
				l.Fatalf("a mutex in the same namespace: %v", err)
			}
			l.queued(0)
			in.release(g)
			in.queued(0)
		}
	})
}

// A wrapper that leaves keys alone keeps the lock service, and with it deadlock detection.
func TestLockClientTransparentWrapper(t *testing.T) {
	t.Parallel()
	l, d := (&locks{T: t, etcd: harness.Serve(t).C, name: "a"}).delaying(func(request any) bool {
		_, ok := request.(*latchkeyv1.AcquireRequest)
		return ok
	}, true)
	l.etcd.KV = struct{ clientv3.KV }{l.etcd.KV}
	l.release(l.acquire(l.open()))
	d.armed.Store(true)
	l.acquire(l.open())
	if d.armed.Load() {
		t.Error("the lock service was not used")
	}
}

// clientv3 logs in for every new stream, so renewals on etcd must share one. On Latchkey they need none.
func TestLockClientKeepsRenewalStream(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		var streams atomic.Int32
		counted := l.redial(grpc.WithChainStreamInterceptor(func(
			ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			if path.Base(method) == "LeaseKeepAlive" {
				streams.Add(1)
			}
			return open(ctx, desc, cc, method, opts...)
		}))
		s := must(counted.c.Open(l.Context(), 3*time.Second))
		defer s.Close(l.Context())
		// A slow renewal is hedged, so look for any full TTL without a new stream.
		eventually(l.T, "a TTL without a new stream", func() bool {
			before := streams.Load()
			time.Sleep(s.TTL())
			return (before > 0) == (l.name == "locks/etcd") && streams.Load() == before && s.Context().Err() == nil
		})
	})
}

func TestLockClientNamesAreIndependent(t *testing.T) {
	t.Parallel()
	onBoth(t, func(l *locks) {
		must(l.etcd.Put(l.Context(), l.name+"/config", "plain"))
		must(l.open().Acquire(l.Context(), l.name+"/nested"))
		g, err := l.open().TryAcquire(l.Context(), l.name)
		if err != nil {
			l.Fatal(err)
		}
		if _, err := l.open().TryAcquire(l.Context(), l.name); !errors.Is(err, client.ErrNotAcquired) {
			l.Fatal(err)
		}
		if rev := must(l.etcd.Get(l.Context(), g.Key())).Header.Revision; rev != int64(g.Token()) && !harness.FourShards() {
			l.Errorf("a refused try-lock moved the revision from %d to %d", g.Token(), rev)
		}
	})
}

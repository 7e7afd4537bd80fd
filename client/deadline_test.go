package client

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// pausingServer plays a server that accepts renewals by one gRPC method. The client is paused for a tenth of the TTL
// before it reads each response.
type pausingServer struct {
	*fake

	method string
	// read receives the client's clock reading when the server reads a renewal.
	read chan time.Duration
}

func (s pausingServer) renew() {
	s.read <- s.clock.now()
	s.clock.stopped.Add(int64(fakeTTL / 10))
}

func (s pausingServer) unary(
	ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, _ ...grpc.CallOption,
) error {
	switch method {
	case s.method:
		s.renew()
	case latchkeyv1.Locks_RenewSession_FullMethodName:
		return status.Error(codes.Unimplemented, "unknown service")
	}
	return s.fake.unary(ctx, method, req, resp, cc, invoke)
}

func (s pausingServer) stream(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if method != s.method {
		return nil, status.Error(codes.Unimplemented, "unknown service")
	}
	stream, err := s.fake.stream(ctx, desc, cc, method, open)
	return pausingStream{stream.(*fakeStream), s}, err
}

// pausingStream is a lock stream or one of etcd's keepalive streams.
type pausingStream struct {
	*fakeStream

	server pausingServer
}

func (s pausingStream) SendMsg(m any) error {
	batch, _ := m.(*latchkeyv1.CallBatch)
	for _, c := range batch.GetCalls() {
		if c.GetRenewSession() != nil {
			s.server.renew()
			renewed := &latchkeyv1.CallResult_RenewSession{RenewSession: &latchkeyv1.Session{TtlMs: fakeTTL.Milliseconds()}}
			s.respond(&latchkeyv1.ResultBatch{Results: []*latchkeyv1.CallResult{{Id: c.GetId(), Response: renewed}}})
		}
	}
	return nil
}

func (s pausingStream) RecvMsg(m any) error {
	resp, ok := m.(*pb.LeaseKeepAliveResponse)
	if !ok {
		return s.fakeStream.RecvMsg(m)
	}
	s.server.renew()
	resp.Header, resp.TTL = new(pb.ResponseHeader), int64(fakeTTL.Seconds())
	return nil
}

// The server counts a TTL from when it read the renewal. So the client must count from its request, not from the response.
func TestDeadlineCountsFromTheRequest(t *testing.T) {
	for name, method := range map[string]string{
		"lock stream":      latchkeyv1.LockStream_Open_FullMethodName,
		"unary call":       latchkeyv1.Locks_RenewSession_FullMethodName,
		"keepalive stream": pb.Lease_LeaseKeepAlive_FullMethodName,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := pausingServer{&fake{clock: testClock{began: time.Now()}}, method, make(chan time.Duration, 100)}
				etcd := interceptedClient(t, s.unary, s.stream)
				connectionsOf(etcd).suspend = &suspendCheck{clock: s.clock.now}
				session := open(t, New(etcd), fakeTTL, "")
				session.c.transport.Await(t.Context())
				granted := session.life.deadline()

				var read time.Duration
				select {
				case read = <-s.read:
				case <-session.life.Done():
					t.Fatal("the session ended without a renewal")
				}
				synctest.Wait()
				if len(s.read) > 0 {
					t.Fatal("the session was renewed twice")
				}
				if got := session.life.deadline(); got <= granted || got > read+fakeTTL {
					t.Errorf("the deadline is %v, want one after %v and at most %v", got, granted, read+fakeTTL)
				}
			})
		})
	}
}

// After the deadline, Left has reported that the lease may be gone. A late response must not undo that, even if no timer
// has fired yet.
func TestLateRenewalDoesNotReviveALifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = 10 * time.Second
		c := &testClock{began: time.Now()}
		l := startLifetime(&suspendCheck{clock: c.now}, 0, ttl)
		defer l.end(ErrClosed)
		synctest.Wait()
		c.stopped.Store(int64(ttl))
		if l.left() > 0 || l.Context.Err() != nil {
			t.Fatalf("%v are left, and the context has ended with %v; want a deadline that has passed unnoticed", l.left(), l.Context.Err())
		}
		l.renewed(ttl/2, ttl)
		if err := l.cause(); !errors.Is(err, ErrExpired) {
			t.Errorf("after the late response: %v, want ErrExpired", err)
		}
	})
}

package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-db/latchkey/api/clientconn"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// Package clientconn evicts a connection no earlier than minIdle after its last call. It finds a stall after maxQuietChecks.
const minIdle, maxQuietChecks = time.Second, 3

// limited is a server in fake time with small budgets. Keys that begin with "dead" are on a shard without a leader.
type limited struct {
	*node

	t        *testing.T
	server   *Server
	budgets  *budget.Set
	listener *bufconn.Listener
	batches  *batchingStore
	// sent counts the bytes that the server's listener has taken from the connections of dial.
	sent atomic.Int64
}

func withLimits(t *testing.T, limits budget.Limits, test func(*limited), options ...func(*setup)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		l := &limited{node: newNode(t), t: t, budgets: budget.NewSet(limits), listener: bufconn.Listen(32 << 10)}
		c := l.config(t, append([]func(*setup){func(c *setup) {
			l.batches = &batchingStore{Store: c.Store}
			c.Budgets, c.Store = l.budgets, l.batches
			c.Routes = routes{
				leaderless: []uint64{2}, ofLease: func(int64) uint64 { return 1 },
				ofRange: func(key []byte) uint64 { return 1 + uint64(bytes.Count(key, []byte("dead"))) },
			}
		}}, options...)...)
		var err error
		l.server, err = NewServer(c)
		check(t, err)
		go func() { _ = l.server.Serve(l.listener, AllTraffic) }()
		t.Cleanup(func() {
			l.server.Stop(t.Context())
			c.Locks.Close()
			synctest.Wait()
			for _, u := range l.budgets.Snapshot() {
				if u.Used != 0 || u.Waiting != 0 {
					t.Errorf("left over: %+v", u)
				}
			}
			time.Sleep(time.Minute) // transports linger
		})
		test(l)
	})
}

// countingConn counts the bytes written.
type countingConn struct {
	net.Conn

	written *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.written.Add(int64(n))
	return n, err
}

func (l *limited) dial() *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///test", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			c, err := l.listener.DialContext(ctx)
			return countingConn{c, &l.sent}, err
		}))
	check(l.t, err)
	l.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// post sends an HTTP request on a new connection. The response's body is unread until ctx ends.
func (l *limited) post(ctx context.Context, path, body string) (status int, header http.Header) {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return l.listener.DialContext(ctx) }}
	req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://test"+path, strings.NewReader(body))
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return 0, nil
	}
	context.AfterFunc(ctx, func() { _ = resp.Body.Close() })
	return resp.StatusCode, resp.Header
}

func (l *limited) fill(key string, size int) {
	_, err := l.Put(l.t.Context(), &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)})
	check(l.t, err)
}

func (l *limited) want(b *budget.Budget, used bool, waiting int) {
	l.t.Helper()
	synctest.Wait()
	if u := b.Usage(); u.Used > 0 != used || u.Waiting != waiting {
		l.t.Fatalf("%+v, want used %v and %d waiting", u, used, waiting)
	}
}

// stall makes the store hold the calls that start now, until release.
func (l *limited) stall(calls int, call func()) (release func()) {
	held := make(chan struct{})
	l.set(func() { l.before = func(context.Context) { <-held } })
	var wg sync.WaitGroup
	for range calls {
		wg.Go(call)
	}
	synctest.Wait()
	l.set(func() { l.before = nil })
	return func() {
		close(held)
		wg.Wait()
	}
}

func TestUnreadResponse(t *testing.T) {
	large := &pb.RangeRequest{Key: []byte("l"), RangeEnd: []byte("m")}
	for name, ask := range map[string]func(context.Context, *limited){
		"grpc": func(ctx context.Context, l *limited) {
			s, err := l.dial().NewStream(ctx, &grpc.StreamDesc{}, pb.KV_Range_FullMethodName)
			check(l.t, err)
			check(l.t, s.SendMsg(large))
		},
		"stream": func(ctx context.Context, l *limited) {
			_, err := pb.NewKVClient(l.dial()).RangeStream(ctx, large)
			check(l.t, err)
		},
		"json": func(ctx context.Context, l *limited) {
			l.post(ctx, "/v3/kv/range", `{"key":"bA==","range_end":"bQ=="}`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLimits(t, budget.Limits{Responses: 7 << 20}, func(l *limited) {
				t := l.t
				l.fill("l1", 1<<20)
				l.fill("l2", 1<<20)
				l.fill("small", 100<<10)
				ctx, cancel := context.WithCancel(t.Context())
				ask(ctx, l)
				time.Sleep(time.Minute)
				l.want(l.budgets.Responses, true, 0) // it harms nobody yet
				cancel()
				l.want(l.budgets.Responses, false, 0)

				ask(t.Context(), l)
				synctest.Wait()
				kv, done := pb.NewKVClient(l.dial()), make(chan error, 1)
				go func() {
					_, err := kv.Range(t.Context(), large)
					done <- err
				}()
				l.want(l.budgets.Responses, true, 1)
				_, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("small")})
				check(t, err)
				l.want(l.budgets.Responses, true, 1)
				time.Sleep((maxQuietChecks + 3) * clientconn.CheckInterval)
				l.want(l.budgets.Responses, false, 0)
				check(t, <-done)
			})
		})
	}
}

func TestRequestWaitsUnread(t *testing.T) {
	withLimits(t, budget.Limits{Requests: 1 << 20}, func(l *limited) {
		t := l.t
		kv := pb.NewKVClient(l.dial())
		defer l.stall(10, func() {
			if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)}); err != nil {
				t.Error(err)
			}
		})()
		l.want(l.budgets.Requests, true, 9)
		if read := l.sent.Load(); read > 2<<20 {
			t.Errorf("the server has read %d bytes", read)
		}
		go l.post(t.Context(), "/v3/kv/put", `{"key":"bA==","value":"`+strings.Repeat("A", 1<<20)+`"}`)
		l.want(l.budgets.Requests, true, 10)
		_, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("small")})
		check(t, err)
	})
}

func TestStuckCallsLeaveRoom(t *testing.T) {
	withLimits(t, budget.Limits{Calls: 4}, func(l *limited) {
		t := l.t
		conn, ctx := l.dial(), t.Context()
		kv := pb.NewKVClient(conn)
		put := func(kv pb.KVClient, key string) error {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte(key)})
			return err
		}
		time.Sleep(2 * clientconn.CheckInterval)
		defer l.stall(10, func() { _ = put(kv, "dead") })()
		defer l.stall(1, func() { _ = put(pb.NewKVClient(l.dial()), "dead") })()
		wantStatus(t, put(kv, "dead"), codes.Unknown, "etcdserver: too many requests")
		for path, body := range map[string]string{"/v3/kv/put": `{"key":"ZGVhZA=="}`, "/api/v1/locks/validate": `{"lock_key":"dead","fencing_token":1}`} {
			if status, header := l.post(ctx, path, body); status != http.StatusTooManyRequests || header.Get("Retry-After") == "" {
				t.Errorf("%s: status %d with %v", path, status, header)
			}
		}
		for range 10 {
			go func() { _, _ = v3lockpb.NewLockClient(conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("lock")}) }()
		}
		l.want(l.budgets.Waiters, true, 0)
		l.want(l.budgets.Calls, false, 0)

		defer l.stall(10, func() { _ = put(kv, "k") })()
		l.want(l.budgets.Calls, true, 7)
		check(t, put(pb.NewKVClient(l.dial()), "k"))
		_, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("k")})
		check(t, err)
	})
}

// The lock stream has the same test, TestStreamRenewsBesideFullBudgets.
func TestHolderRenewsWhileItsOtherCallsQueue(t *testing.T) {
	withLimits(t, budget.Limits{Calls: 4}, func(l *limited) {
		t, ctx, conn := l.t, l.t.Context(), l.dial()
		locks := latchkeyv1.NewLocksClient(conn)
		held, err := locks.Acquire(ctx, lockRequest)
		check(t, err)
		grant := held.GetGrants()[0]
		defer l.stall(10, func() { _, _ = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")}) })()
		defer l.exhaust(l.budgets.Calls)()
		l.want(l.budgets.Calls, true, 7)

		_, err = locks.RenewSession(ctx, &latchkeyv1.RenewSessionRequest{SessionId: grant.GetSessionId()})
		check(t, err)
		_, err = locks.Renew(ctx, &latchkeyv1.RenewRequest{LockKey: "l", ClientId: "c", FencingToken: grant.GetFencingToken()})
		check(t, err)
		status, _ := l.post(ctx, "/api/v1/sessions/renew", fmt.Sprintf(`{"session_id":"%x"}`, grant.GetSessionId()))
		diff(t, http.StatusOK, status)
		l.want(l.budgets.Calls, true, 7)
	})
}

// Clients of release 1.0 repeat an acquire that is slow, and then abandon the first attempt.
func TestDuplicateAcquireKeepsItsPosition(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, held *latchkeyv1.QueueEntry) {
		const path = "/api/v1/locks/acquire"
		session := s.acquire("a").GetAcquire().GetSessionId()
		body := fmt.Sprintf(`{"lock_key":"a","session_id":"%x","request_id":"r","block_time_ms":60000,"keep_position":true}`, session)
		first, hangUp := context.WithCancel(l.t.Context())
		go l.post(first, path, body)
		s.wantWaiters(1)
		s.wait(s.acquire("a"))
		duplicate := make(chan int, 1)
		go func() {
			status, _ := l.post(l.t.Context(), path, body)
			duplicate <- status
		}()
		s.wantWaiters(2)
		hangUp()
		s.wantWaiters(2)
		s.result(s.start(removeCall(held)))
		diff(l.t, http.StatusOK, <-duplicate)
	})
}

func TestStreamsAreLimited(t *testing.T) {
	withLimits(t, budget.Limits{Streams: 1}, func(l *limited) {
		t := l.t
		time.Sleep(2 * clientconn.CheckInterval)
		defer l.stall(1, func() {
			_, _ = latchkeyv1.NewLocksClient(l.dial()).AcquireStream(t.Context(),
				&latchkeyv1.AcquireRequest{LockKey: "dead", ClientId: "c", LeaseTimeMs: 5000, BlockTimeMs: 5000})
		})()
		l.want(l.budgets.Leaderless, true, 0)
		l.want(l.budgets.Waiters, false, 0)
		for _, want := range []int{http.StatusOK, http.StatusTooManyRequests} {
			status, header := l.post(t.Context(), "/v3/watch", `{"create_request":{"key":"bA=="}}`)
			if status != want || header.Get("Retry-After") == "" != (want == http.StatusOK) {
				t.Errorf("status %d with %v, want %d", status, header, want)
			}
		}
		if status, _ := l.post(t.Context(), "/v3/lease/keepalive", `{"ID":1}`); status != http.StatusOK {
			t.Errorf("keepalive: status %d", status)
		}
	})
}

func TestIdleConnectionsMakeRoom(t *testing.T) {
	withLimits(t, budget.Limits{Files: 4}, func(l *limited) {
		t := l.t
		renew := func(s pb.Lease_LeaseKeepAliveClient) {
			check(t, s.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
			_, err := s.Recv()
			check(t, err)
		}
		var streams []pb.Lease_LeaseKeepAliveClient
		for range 3 {
			for range 5 {
				_, err := l.listener.Dial()
				check(t, err)
			}
			time.Sleep(2 * minIdle)
			s, err := pb.NewLeaseClient(l.dial()).LeaseKeepAlive(t.Context())
			check(t, err)
			renew(s)
			streams = append(streams, s)
		}
		extra, err := l.listener.Dial()
		check(t, err)
		if _, err := extra.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("a connection beyond the limit read %v", err)
		}
		for _, s := range streams {
			renew(s)
		}
		all := l.budgets.Snapshot()
		if u := all[slices.IndexFunc(all, func(u budget.Usage) bool { return u.Name == "connections" })]; u.Used != 3 || u.Refusals != 16 {
			t.Errorf("%+v, want 3 open and 16 closed", u)
		}
	})
}

func TestLoginStorm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cost = 70 * time.Millisecond
		p := passwordWork{cpu: budget.NewSet(budget.Limits{CPU: 1}).CPU}
		var timely, late atomic.Int64
		login := func(ctx context.Context, user string, conn int, patience time.Duration) error {
			ctx, cancel := context.WithTimeout(budget.WithClient(ctx, budget.Client{User: user, Conn: fmt.Sprint(conn)}), patience)
			defer cancel()
			return p.run(ctx, func() error {
				if time.Sleep(cost); ctx.Err() != nil {
					late.Add(1)
				} else {
					timely.Add(1)
				}
				return ctx.Err()
			})
		}
		check(t, login(t.Context(), "storm", 0, time.Second))
		var wg sync.WaitGroup
		for i := range 100 {
			wg.Go(func() {
				for range 5 {
					_ = login(t.Context(), "storm", i, 2*time.Second)
				}
			})
		}
		time.Sleep(3 * time.Second)
		holder := &budgetedCall{Context: t.Context(), conn: new(clientconn.Conn)}
		holder.urgent(t.Context())
		if err := errors.Join(login(t.Context(), "other", -1, 5*cost), login(holder, "storm", -2, 3*cost)); err != nil {
			t.Errorf("another user and a lease holder: %v", err)
		}
		if wg.Wait(); late.Load() > 0 || timely.Load() < 100 {
			t.Errorf("%d hashes in time and %d too late", timely.Load(), late.Load())
		}
	})
}

func TestOverloadLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		o := overloadLog{log: slog.New(slog.NewTextHandler(&out, nil)), last: map[string]budget.Usage{}, logged: map[string]time.Time{}}
		for second := range uint64(60) {
			o.note(budget.Usage{Refusals: min(second, 15), Heaviest: []budget.ClientUsage{{Client: budget.Client{User: "batch"}}}})
			time.Sleep(time.Second)
		}
		if strings.Count(out.String(), "batch") != 3 {
			t.Errorf("want three records, got\n%s", &out)
		}
	})
}

func TestUrgentRequests(t *testing.T) {
	key := []byte("k")
	remove := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
	write := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key}}}
	for req, want := range map[any]bool{
		&pb.LeaseRevokeRequest{}: true,
		&pb.TxnRequest{Compare: []*pb.Compare{{Key: key}}, Success: []*pb.RequestOp{remove}}:      true,
		&pb.TxnRequest{Compare: []*pb.Compare{{RangeEnd: key}}, Success: []*pb.RequestOp{remove}}: false,
		&pb.TxnRequest{Success: []*pb.RequestOp{remove}, Failure: []*pb.RequestOp{write}}:         false,
		&pb.DeleteRangeRequest{Key: key, RangeEnd: key}:                                           false,
		&pb.DeleteRangeRequest{Key: key, PrevKv: true}:                                            false,
		&pb.DeleteRangeRequest{Key: make([]byte, 5000)}:                                           false,
	} {
		if isUrgent(req) != want {
			t.Errorf("%T %v: want urgent %v", req, req, want)
		}
	}
}

func TestAbandonedHTTPRequestsLeaveTheQueue(t *testing.T) {
	withLimits(t, budget.Limits{Requests: 1 << 10}, func(l *limited) {
		defer l.stall(1, func() {
			_, _ = pb.NewKVClient(l.dial()).Put(l.t.Context(), &pb.PutRequest{Key: make([]byte, 8<<10)})
		})()
		whole, part, large := l.postPart(16<<10, 16<<10), l.postPart(1<<20, 1<<10), l.postPart(1<<20, 80<<10)
		synctest.Wait()
		check(l.t, errors.Join(whole.Close(), part.Close(), large.Close()))
		l.want(l.budgets.Requests, true, 1)
		time.Sleep(10 * time.Second)
		l.want(l.budgets.Requests, true, 0)
	})
}

func TestStoreHashesTakeTurns(t *testing.T) {
	withLimits(t, budget.Limits{CPU: 1}, func(l *limited) {
		ctx, node := l.t.Context(), pb.NewMaintenanceClient(l.dial())
		running, _ := l.budgets.Hashes.TryAcquire(ctx, 1)
		go node.Hash(ctx, &pb.HashRequest{})
		go node.HashKV(ctx, &pb.HashKVRequest{})
		l.want(l.budgets.Hashes, true, 2)
		running.Release()
		l.want(l.budgets.Hashes, false, 0)
	})
}

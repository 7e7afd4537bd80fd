package callstream

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// env is a transport and its server, in fake time. The server answers removals, and lets acquires wait unless it is stalled.
// It has nginx's default limit.
type env struct {
	latchkeyv1.UnsafeLockStreamServer
	*Transport

	t                                                *testing.T
	stalled, frozen, lagging, old, othersWork, moved atomic.Bool
	opened, acquires, batches                        atomic.Int64
}

func (e *env) Open(s latchkeyv1.LockStream_OpenServer) error {
	if e.opened.Add(1); e.old.Load() {
		return status.Error(codes.Unimplemented, "unknown service")
	}
	_ = s.SetHeader(metadata.Pairs("server", "nginx"))
	var mu sync.Mutex
	send := func(b *latchkeyv1.ResultBatch) {
		mu.Lock()
		defer mu.Unlock()
		if !e.frozen.Load() {
			_ = s.Send(b)
		}
	}
	go func() {
		for ; s.Context().Err() == nil; time.Sleep(time.Second) {
			h := &latchkeyv1.Heartbeat{MemberId: 1, IntervalMs: 1000}
			if e.lagging.Load() {
				h.Lagging = [][]byte{{1}}
			}
			send(&latchkeyv1.ResultBatch{Heartbeat: h})
		}
	}()
	for total := 0; ; e.batches.Add(1) {
		batch, err := s.Recv()
		if total += 5 + proto.Size(batch); err != nil || total > 1<<20 || proto.Size(batch) > 64<<10 || len(batch.GetCalls()) > 1024 {
			return status.Error(codes.ResourceExhausted, "too large")
		}
		results := new(latchkeyv1.ResultBatch)
		for _, c := range batch.GetCalls() {
			if c.GetAcquire() == nil {
				results.Results = append(results.Results, &latchkeyv1.CallResult{Id: c.GetId()})
			} else if e.acquires.Add(1); !e.stalled.Load() {
				results.Waiting = append(results.Waiting, c.GetId())
			}
		}
		send(results)
	}
}

func run(t *testing.T, test func(*env)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		e, l, server := &env{t: t}, bufconn.Listen(1<<20), grpc.NewServer()
		latchkeyv1.RegisterLockStreamServer(server, e)
		go func() { _ = server.Serve(l) }()
		conn, err := grpc.NewClient("passthrough:///test", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close(); server.Stop(); time.Sleep(time.Minute) })
		e.Transport = New(t.Context(), Config{
			Conn: func() *grpc.ClientConn { return conn }, Opened: func(bool) {}, Latency: new(hedge.Latency),
			Endpoints: func() []string { return map[bool][]string{false: {"a"}, true: {"b"}}[e.moved.Load()] },
			Probe: func(context.Context, []byte, uint64) error {
				if e.othersWork.Load() {
					return nil
				}
				return errors.New("no quorum")
			},
		})
		test(e)
	})
}

func (e *env) acquire(name string) *Call {
	return e.Await(e.ctx).Start(&latchkeyv1.Call{Request: &latchkeyv1.Call_Acquire{Acquire: &latchkeyv1.AcquireRequest{LockKey: name}}})
}

func (e *env) remove() *Call {
	return e.Await(e.ctx).Start(&latchkeyv1.Call{Request: &latchkeyv1.Call_Remove{Remove: &latchkeyv1.QueueEntry{}}})
}

func TestBurstWaitsInTheClient(t *testing.T) {
	run(t, func(e *env) {
		t := e.t
		e.stalled.Store(true)
		var last *Call
		for range 3 * acquireWindow {
			last = e.acquire("a")
		}
		cancelled := e.acquire("a")
		cancelled.Cancel()
		if time.Sleep(time.Second); !e.remove().Await(t.Context()) || e.acquires.Load() != acquireWindow || isClosed(last.wake) {
			t.Fatalf("%d acquires were sent; the rest must neither time out nor delay a release", e.acquires.Load())
		}
		// The first are never answered, as on a shard without a quorum.
		e.stalled.Store(false)
		if time.Sleep(busyPatience); !last.Waiting() || !cancelled.Finished() || e.acquires.Load() != 3*acquireWindow {
			t.Fatalf("%d acquires were sent", e.acquires.Load())
		}
	})
}

func TestStreamsStayWithinAProxysLimits(t *testing.T) {
	run(t, func(e *env) {
		t := e.t
		first := e.acquire("a")
		for range 1000 {
			e.acquire(strings.Repeat("n", 4000))
		}
		synctest.Wait()
		before := e.batches.Load()
		if time.Sleep(time.Minute); !first.Waiting() || e.acquires.Load() != 1001 || e.batches.Load()-before < 5*e.opened.Load() {
			t.Fatalf("%d acquires and %d keepalives on %d streams", e.acquires.Load(), e.batches.Load()-before, e.opened.Load())
		}
	})
}

func TestSilenceFailsAStream(t *testing.T) {
	run(t, func(e *env) {
		t := e.t
		c := e.acquire("a")
		synctest.Wait()
		e.frozen.Store(true)
		began := time.Now()
		if e.remove().Await(t.Context()) || time.Since(began) > 2*hedge.Delay {
			t.Errorf("a call was not slow for %v", time.Since(began))
		}
		if c.AwaitEnd(t.Context()); c.Finished() || time.Since(began) > 3*time.Second {
			t.Errorf("the stream failed after %v, and must stay open", time.Since(began))
		}
		if _, err := c.Result(); !hedge.Transient(err) {
			t.Errorf("the call ended with %v", err)
		}
	})
}

func TestLagFailsAStreamOnlyIfMovingHelps(t *testing.T) {
	run(t, func(e *env) {
		t := e.t
		c := e.acquire("a")
		e.lagging.Store(true)
		if time.Sleep(time.Minute); !c.Waiting() {
			t.Fatal("the stream failed although no node does better")
		}
		e.othersWork.Store(true)
		c.AwaitEnd(t.Context())
		moved := time.Now()
		if e.acquire("a").AwaitEnd(t.Context()); time.Since(moved) < lagSpacing {
			t.Errorf("the next stream failed after %v", time.Since(moved))
		}
	})
}

func TestNewCallsLeaveAStream(t *testing.T) {
	for name, cause := range map[string]func(*env){
		"removed endpoint": func(e *env) { e.moved.Store(true) },
		"overtaken":        func(e *env) { e.stalled.Store(true); e.acquire("b").Overtaken() },
	} {
		run(t, func(e *env) {
			t := e.t
			c := e.acquire("a")
			synctest.Wait()
			cause(e)
			if time.Sleep(time.Second); e.remove().Stream() == c.Stream() || !c.Waiting() {
				t.Errorf("%s: new calls must move, and waiters stay", name)
			}
		})
	}
}

func TestFallbacksAreLimitedOnlyWithStreams(t *testing.T) {
	run(t, func(e *env) {
		t := e.t
		fallbacks := func() (n int) {
			for n < 10_000 && e.MayFallBack() {
				n++
			}
			return n
		}
		e.old.Store(true)
		for range 600 {
			e.Ready()
			time.Sleep(100 * time.Millisecond)
		}
		if n := fallbacks(); n != 10_000 || e.opened.Load() > 10 {
			t.Errorf("an old server got %d fallbacks and %d streams", n, e.opened.Load())
		}
		for e.old.Store(false); e.Ready() == nil; {
			time.Sleep(time.Second)
		}
		burst := fallbacks()
		time.Sleep(time.Second)
		if rate := fallbacks(); burst != 256 || rate != 50 {
			t.Errorf("%d fallbacks at once and %d per second", burst, rate)
		}
	})
}

func TestUnavailableShardDoesNotHoldUpTheWindow(t *testing.T) {
	for latency, want := range map[time.Duration]int64{0: 15 * acquireWindow, time.Second: 4 * acquireWindow} {
		run(t, func(e *env) {
			e.stalled.Store(true)
			e.Await(e.ctx).proxied = false
			e.config.Latency.Observe(time.Now().Add(-latency))
			for range 15 * acquireWindow {
				e.acquire("a")
			}
			if time.Sleep(7 * busyPatience / 2); e.acquires.Load() != want {
				e.t.Errorf("with a latency of %v, %d acquires were sent, want %d", latency, e.acquires.Load(), want)
			}
		})
	}
}

func TestWithdrawnCallIsNeverSent(t *testing.T) {
	run(t, func(e *env) {
		e.stalled.Store(true)
		for i := range acquireWindow + 1 {
			if withdrawn := e.acquire("a").Withdraw(); withdrawn != (i == acquireWindow) {
				e.t.Fatalf("call %d: withdrawn is %t", i, withdrawn)
			}
		}
		if time.Sleep(time.Minute); e.acquires.Load() != acquireWindow {
			e.t.Errorf("%d acquires were sent", e.acquires.Load())
		}
	})
}

func TestIdleStreamNeedsNoHeartbeats(t *testing.T) {
	run(t, func(e *env) {
		s := e.Await(e.ctx)
		e.frozen.Store(true)
		if time.Sleep(time.Minute); s.Draining() {
			e.t.Error("the stream has failed")
		}
	})
}

func TestPatienceWithASlowNodeEndsWithItsHeartbeats(t *testing.T) {
	for frozen, want := range map[bool]time.Duration{false: 8 * time.Second, true: 3 * time.Second} {
		run(t, func(e *env) {
			e.Await(e.ctx)
			for range 3 {
				sent := time.Now()
				time.Sleep(3 * time.Second)
				e.config.Latency.Observe(sent)
			}
			e.stalled.Store(true)
			e.frozen.Store(frozen)
			began := time.Now()
			if e.acquire("a").Await(e.ctx); (time.Since(began) - want).Abs() > time.Second {
				e.t.Errorf("a call was slow after %v, want %v", time.Since(began), want)
			}
		})
	}
}

func TestDoneClosesOnlyWithTheResult(t *testing.T) {
	run(t, func(e *env) {
		if c := e.remove(); !c.Await(e.ctx) || !isClosed(c.Done()) {
			e.t.Error("Done is open after the result")
		}
		c := e.acquire("a")
		done := c.Done()
		if c.Await(e.ctx) || isClosed(done) {
			e.t.Error("a slow call counts as finished")
		}
		c.Stream().hangUp()
		if _, err := c.Result(); !hedge.Transient(err) || !isClosed(c.Done()) || c.Done() != done {
			e.t.Errorf("the stream's end did not finish the call: %v", err)
		}
	})
}

package lock

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/internal/test/direct"
)

// minimum is longer than the TTL of ask, and no whole number of seconds.
const minimum = 25100 * time.Millisecond

func atLeast(r *Request) *Request {
	r.Minimum = minimum
	return r
}

func onSession(client string, session int64) *Request {
	return &Request{Name: "l", Client: client, ID: "r", Session: session, Wait: time.Minute}
}

// grantedBetween waits for a grant, which must come from minimum to minimum+slack after since.
func (e *env) grantedBetween(a *acquiring, since time.Time, slack time.Duration) *Grant {
	e.t.Helper()
	<-a.done
	check(e.t, a.err)
	if after := time.Since(since); after < minimum || after > minimum+slack {
		e.t.Errorf("granted after %v, want %v", after, minimum)
	}
	return a.grant
}

func (e *env) deleteKey(key string) {
	e.t.Helper()
	_, err := direct.To(e.router).DeleteRange(e.ctx(), &pb.DeleteRangeRequest{Key: []byte(key)})
	check(e.t, err)
}

// busy returns the queue with which a try-lock is refused.
func (e *env) busy(r *Request) Queue {
	e.t.Helper()
	r.Wait = 0
	g, err := e.Acquire(e.ctx(), r)
	late, ok := errors.AsType[*NotGrantedError](err)
	if !ok {
		e.t.Fatalf("a try-lock returned %+v, %v", g, err)
	}
	return late.Queue
}

const punctual = 400 * time.Millisecond

func TestMinimumOutlastsItsHolder(t *testing.T) {
	for name, end := range map[string]func(*env, *Grant){
		"release": func(e *env, g *Grant) { e.release(g); e.release(g) },
		"expiry":  func(*env, *Grant) { time.Sleep(12 * time.Second) },
		"revoke":  func(e *env, g *Grant) { e.revoke(g.Lease) },
		"delete":  func(e *env, g *Grant) { e.deleteKey(g.Key) },
	} {
		t.Run(name, func(t *testing.T) {
			runBoth(t, func(e *env) {
				first := e.granted(e.acquire(ask("first")))
				holder, next := e.acquire(atLeast(ask("a"))), e.acquire(ask("b"))
				time.Sleep(8 * time.Second) // the wait does not count
				began := time.Now()
				e.release(first)
				g := e.granted(holder)
				end(e, g)
				q, err := e.Get(e.ctx(), "l")
				check(t, err)
				for _, q := range []Queue{*q, e.busy(ask("a"))} {
					if g.Minimum != minimum || len(q.Holders()) != 0 || q.Minimum == nil || q.Minimum.Token != g.Token {
						t.Errorf("the grant is %+v, and the queue %+v", g, q)
					}
				}
				if _, err := e.Renew(e.ctx(), "l", "a", g.Token, 0); !errors.Is(err, ErrNotHolder) {
					t.Errorf("a renewal returned %v", err)
				}
				e.release(e.grantedBetween(next, began, punctual))
				time.Sleep(time.Minute)
				e.empty()
			})
		})
	}
}

func TestMinimumBlocksEtcdsLock(t *testing.T) {
	runBoth(t, func(e *env) {
		e.grant(9)
		first := e.granted(e.acquire(ask("first")))
		holder, call := e.acquire(atLeast(ask("a"))), e.lock("l", 9)
		e.release(first)
		e.release(e.granted(holder))
		time.Sleep(20 * time.Second)
		e.wantWaiting(call)
		time.Sleep(6 * time.Second)
		e.wantHeld(call)
	})
}

func TestMinimumEndsWithoutItsNode(t *testing.T) {
	runBoth(t, func(e *env) {
		node, began := New(e.config()), time.Now()
		e.granted(e.acquireAt(node, atLeast(ask("a"))))
		node.Close()
		e.grantedBetween(e.acquire(ask("b")), began, 2*time.Second)
	})
}

func TestHolderOutlastsItsMinimum(t *testing.T) {
	runBoth(t, func(e *env) {
		r := atLeast(ask("a"))
		r.TTL, r.ID = time.Minute, "r"
		g, next := e.granted(e.acquire(r)), e.acquire(ask("b"))
		time.Sleep(30 * time.Second)
		if again := e.granted(e.acquire(r)); again.Token != g.Token || again.Minimum != 0 {
			t.Errorf("a retry without a hold key got %+v", again)
		}
		e.waits(next)
		e.release(g)
		e.release(e.granted(next))
		e.empty()
	})
}

func TestRetryRestartsTheMinimum(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(9)
		r := atLeast(onSession("a", 9))
		e.granted(e.acquire(r))
		time.Sleep(5 * time.Second)
		began := time.Now()
		r.Minimum = time.Second
		e.release(e.granted(e.acquire(r)))
		if n := e.leases(); n != 2 {
			t.Errorf("there are %d leases, want the session and one countdown", n)
		}
		e.grantedBetween(e.acquire(ask("b")), began, punctual)
	})
}

func TestForceReleaseLiftsTheMinimum(t *testing.T) {
	for _, after := range []time.Duration{0, 12 * time.Second} {
		runBoth(t, func(e *env) {
			g, next := e.granted(e.acquire(atLeast(delayed("a")))), e.acquire(ask("b"))
			time.Sleep(after)
			if q := e.busy(ask("c")); (q.Delayed != nil) != (after > 0) || (q.Minimum != nil) != (after > 0) {
				t.Errorf("after %v, the queue is %+v", after, q)
			}
			check(t, e.ForceRelease(e.ctx(), "l", g.Token, "rerun"))
			e.release(e.granted(next))
			e.empty()
		})
	}
}

func TestWaiterLeavesNoMinimum(t *testing.T) {
	for name, leave := range map[string]func(*env, *acquiring){
		"cancel": func(_ *env, a *acquiring) { a.cancel() },
		"revoke": func(e *env, _ *acquiring) { e.revoke(9) },
		"delete": func(e *env, _ *acquiring) { e.deleteKey("l/9") },
	} {
		t.Run(name, func(t *testing.T) {
			runBoth(t, func(e *env) {
				e.grant(9)
				e.granted(e.acquire(ask("first")))
				waiter := e.acquire(atLeast(onSession("a", 9)))
				leave(e, waiter)
				if <-waiter.done; len(e.keys("l")) != 1 {
					t.Errorf("the keys are %q", e.keys("l"))
				}
			})
		})
	}
}

func TestOrphanedHoldKeyIsDropped(t *testing.T) {
	for name, rival := range map[string]func(*env){
		"waiter":      func(e *env) { e.granted(e.acquire(ask("b"))) },
		"etcd's lock": func(e *env) { e.wantHeld(e.lock("l", 8)) },
		"try-lock": func(e *env) {
			r := ask("b")
			e.busy(r)
			e.granted(e.acquire(r))
		},
	} {
		t.Run(name, func(t *testing.T) {
			runBoth(t, func(e *env) {
				e.grant(8, 9)
				r := atLeast(onSession("a", 9))
				r.DeferMinimum = true
				e.deleteKey(e.granted(e.acquire(r)).Key)
				rival(e)
				e.revoke(9) // the session has survived
			})
		})
	}
}

func TestDeferredMinimum(t *testing.T) {
	runBoth(t, func(e *env) {
		r := atLeast(ask("a"))
		r.ID, r.DeferMinimum = "r", true
		e.release(e.granted(e.acquire(r)))
		e.empty()
		g := e.granted(e.acquire(r))
		for range 4 { // a shorter TTL moves both keys to a new lease
			_, err := e.Renew(e.ctx(), "l", "a", g.Token, 6*time.Second)
			check(t, err)
			time.Sleep(4 * time.Second)
		}
		began := time.Now()
		r.DeferMinimum = false
		e.release(e.granted(e.acquire(r)))
		e.grantedBetween(e.acquire(ask("b")), began, punctual)
	})
}

func TestMinimumOfSeveralLocksStartsWithTheLast(t *testing.T) {
	runBoth(t, func(e *env) {
		e.granted(e.acquire(&Request{Name: "m", TTL: 10 * time.Second}))
		r := atLeast(ask("a"))
		r.Wait = time.Second
		if _, err := e.AcquireAll(e.ctx(), []string{"l", "m"}, r); !isRefusal(err) || len(e.keys("l")) > 0 {
			t.Fatalf("got %v, and the keys %q", err, e.keys("l"))
		}
		r.Wait = time.Minute
		_, err := e.AcquireAll(e.ctx(), []string{"l", "m"}, r)
		check(t, err)
		began := time.Now()
		e.grantedBetween(e.acquire(ask("b")), began, punctual)
	})
}

func TestMinimumKeepsOnlyItsShare(t *testing.T) {
	runBoth(t, func(e *env) {
		permits := func(client string, n int, wait time.Duration) *Request {
			return &Request{Name: "l", Client: client, TTL: time.Hour, Wait: wait, Permits: n, Of: 5}
		}
		e.granted(e.acquire(permits("first", 1, 0)))
		began := time.Now()
		g := e.granted(e.acquire(atLeast(permits("a", 2, 0))))
		for range 2 { // before and after the release
			e.release(e.granted(e.acquire(permits("b", 2, 0))))
			e.release(e.granted(e.acquire(permits("b", 2, time.Minute))))
			e.busy(permits("b", 3, 0))
			e.release(g)
		}
		if q := e.busy(permits("b", 3, 0)); q.Minimum == nil {
			t.Errorf("the queue is %+v", q)
		}
		holder, next := e.acquire(atLeast(permits("b", 3, time.Minute))), e.acquire(permits("c", 2, time.Minute))
		g, began = e.grantedBetween(holder, began, punctual), time.Now()
		e.release(g)
		e.grantedBetween(next, began, punctual)
	})
	runBoth(t, func(e *env) {
		shared := func(client string) *Request { return &Request{Name: "l", Client: client, TTL: time.Hour, Mode: Shared} }
		began := time.Now()
		e.release(e.granted(e.acquire(atLeast(shared("a")))))
		e.release(e.granted(e.acquire(shared("b"))))
		e.grantedBetween(e.acquire(ask("a")), began, punctual)
	})
}

func TestMinimumIsRejected(t *testing.T) {
	run(t, whole, func(e *env) {
		e.granted(e.acquire(ask("a")))
		for i, a := range []*acquiring{
			e.acquire(atLeast(ask("a"))),
			e.acquire(&Request{Name: "l", TTL: time.Hour, Minimum: -1}), e.acquire(&Request{Name: "l", TTL: time.Hour, Minimum: MaxMinimum + 1}),
		} {
			<-a.done
			if bad, ok := errors.AsType[*FieldError](a.err); !ok || bad.Field != "hold_at_least_ms" {
				t.Errorf("request %d returned %v", i, a.err)
			}
		}
	})
}

func TestForgedMinimumDeletesNothing(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(9)
		victim := e.granted(e.acquire(atLeast(&Request{Name: "m", TTL: time.Hour})))
		stored, _, err := e.load(e.ctx(), victim.Key)
		check(t, err)
		forged := Entry{Mode: Exclusive, Minimum: &queue.Minimum{Key: stored.Minimum.Key}}
		resp, err := direct.To(e.router).Txn(e.ctx(), &pb.TxnRequest{Success: []*pb.RequestOp{putOp(&pb.PutRequest{Key: []byte("l/9"), Value: forged.Value(), Lease: 9})}})
		check(t, err)
		check(t, e.ForceRelease(e.ctx(), "l", resp.Header.Revision, ""))
		if left := e.keys("m"); len(left) != 2 {
			t.Errorf("the other lock has the keys %q", left)
		}
	})
}

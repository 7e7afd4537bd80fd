package lock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router"
)

// runAll runs a test on one shard, on a divided queue and during a rolling upgrade.
func runAll(t *testing.T, test func(*env)) {
	t.Helper()
	runBoth(t, test)
	t.Run("in steps", func(t *testing.T) { runInSteps(t, test) })
}

// take acquires a lock that must be available.
func (e *env) take(r *Request) *Grant {
	e.t.Helper()
	return e.granted(e.acquire(r))
}

// holds checks whether a grant is valid.
func (e *env) holds(g *Grant, want bool) {
	e.t.Helper()
	if valid, _, err := e.Validate(e.ctx(), g.Name, g.Token); valid != want || err != nil {
		e.t.Fatalf("%s with token %d: valid is %v, %v", g.Name, g.Token, valid, err)
	}
}

// notGranted makes a request that must be refused.
func (e *env) notGranted(r *Request) *NotGrantedError {
	e.t.Helper()
	var not *NotGrantedError
	if g, err := e.Acquire(e.ctx(), r); !errors.As(err, &not) {
		e.t.Fatalf("got %+v, %v, want a refusal", g, err)
	}
	return not
}

func (e *env) queued(name string, want int) {
	e.t.Helper()
	if all := e.keys(name); len(all) != want {
		e.t.Fatalf("the keys of %s are %q, want %d", name, all, want)
	}
}

func TestLockOnTheLeaseOfAnother(t *testing.T) {
	runAll(t, func(e *env) {
		for _, name := range []string{"a", "z"} { // on either shard
			x := e.take(ask("a"))
			y := e.take(&Request{Name: name, Client: "a", Session: x.Lease})
			e.release(x)
			e.holds(y, true)
			e.release(y)

			x = e.take(ask("a"))
			y = e.take(&Request{Name: name, Client: "a", Session: x.Lease})
			_, err := e.Renew(e.ctx(), "l", "a", x.Token, 2*time.Second)
			check(e.t, err)
			time.Sleep(5 * time.Second)
			e.holds(x, false)
			e.holds(y, true)
		}
	})
}

func TestReleaseByRequestIsIdempotent(t *testing.T) {
	runAll(t, func(e *env) {
		outer, inner := e.take(ask("a")), e.take(ask("a"))
		if _, err := e.Release(e.ctx(), "l", "a", outer.Token, "unknown"); !errors.Is(err, ErrUnknownRequest) {
			e.t.Errorf("the release of an unknown request: %v", err)
		}
		for i, g := range []*Grant{inner, inner, outer, outer} {
			holds, err := e.Release(e.ctx(), "l", "a", g.Token, g.Request)
			if err != nil || holds != 1-i/2 {
				e.t.Fatalf("release %d: %d holds, %v", i, holds, err)
			}
			e.holds(outer, holds > 0)
		}
	})
}

func TestAnonymousRequestsOnOneSession(t *testing.T) {
	runAll(t, func(e *env) {
		e.grant(1)
		for _, r := range []Request{{Name: "l"}, {Name: "semaphore", Permits: 1, Of: 1}} {
			r.Session, r.ID = 1, "1"
			if first, retry := e.take(&r), e.take(&r); retry.Token != first.Token || retry.Holds != 1 {
				e.t.Errorf("the retry of %+v got %+v", first, retry)
			}
			for _, r.ID = range []string{"2", ""} {
				e.refused(e.acquire(&r), ErrOtherClient)
			}
		}
		for range 2 {
			e.take(&Request{Name: "shared", Session: 1, Mode: Shared})
		}
	})
}

// The late duplicate of a request for several keys fails at one that the client has released.
func TestFailedDuplicateKeepsOtherKeys(t *testing.T) {
	runAll(t, func(e *env) {
		r := &Request{Client: "a", ID: "1", TTL: time.Hour, Wait: time.Second}
		grants, err := e.AcquireAll(e.ctx(), []string{"l", "m"}, r)
		check(e.t, err)
		e.release(grants[1])
		e.take(&Request{Name: "m", Client: "b", TTL: time.Hour})
		var duplicates []*acquiring
		for range 2 * maxAttempts {
			duplicates = append(duplicates, e.acquireAll(r, "l", "m"))
			pause()
		}
		for _, d := range duplicates {
			if <-d.done; d.err == nil {
				e.t.Fatal("a held lock was granted")
			}
		}
		e.holds(grants[0], true)
		e.queued("m", 1)
	})
}

func TestRetryAfterShutdownKeepsPosition(t *testing.T) {
	runAll(t, func(e *env) {
		for _, id := range []string{"1", ""} {
			held, stopping, r := e.take(ask("a")), New(e.config()), ask("b")
			r.ID = id
			first := e.acquireAt(stopping, r)
			e.waits(first)
			behind := e.acquire(ask("c"))
			stopping.Close()
			e.refused(first, ErrClosed)
			time.Sleep(8 * time.Second)
			retry := e.acquire(r)
			time.Sleep(4 * time.Second)
			e.release(held)
			e.waits(behind)
			e.release(e.granted(retry))
			e.release(e.granted(behind))
		}
	})
}

// After a refusal the request is out of the queue, even if the node of its first attempt never cancels.
func TestRefusedRetryRemovesEarlierAttempts(t *testing.T) {
	runAll(t, func(e *env) {
		e.grant(1)
		e.take(ask("a"))
		for _, wait := range []time.Duration{0, time.Second} {
			first := e.acquire(&Request{Name: "l", Session: 1, ID: "1", Wait: time.Hour})
			e.waits(first)
			e.notGranted(&Request{Name: "l", Session: 1, ID: "1", Wait: wait})
			e.queued("l", 1)
			e.refused(first, ErrLost)
		}
	})
}

func TestFailedCancellationIsReportedAndRetried(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(1)
		e.take(&Request{Name: "l", TTL: time.Hour})
		waiter := e.acquire(&Request{Name: "l", Session: 1, Wait: time.Second})
		e.stuck.Store(true)
		time.Sleep(2 * MaxDeparture)
		e.refused(waiter, context.DeadlineExceeded)
		e.stuck.Store(false)
		time.Sleep(2 * MaxDeparture)
		e.queued("l", 1)
	})
}

func TestSeveralShortWaitsKeepEarlierLocks(t *testing.T) {
	runAll(t, func(e *env) {
		names := strings.Fields("a b c d e f g")
		var others []*Grant
		for _, name := range names[1:] {
			others = append(others, e.take(&Request{Name: name, TTL: time.Hour}))
		}
		all := e.acquireAll(&Request{Client: "a", TTL: 3 * time.Second, Wait: time.Minute}, names...)
		for _, g := range others {
			time.Sleep(800 * time.Millisecond)
			e.release(g)
		}
		e.holds(e.granted(all), true)
	})
}

func TestRenewalFailsWithoutItsDelay(t *testing.T) {
	run(t, whole, func(e *env) {
		g := e.take(delayed("a"))
		e.failRenewal = func(id int64) error {
			if id != g.Lease {
				return fmt.Errorf("renew the delay: %w", raft.ErrTimeout)
			}
			return nil
		}
		if _, err := e.Renew(e.ctx(), "l", "a", g.Token, 0); !errors.Is(err, raft.ErrTimeout) {
			t.Errorf("got %v", err)
		}
	})
}

// A holder may renew through its session_id. It would not notice if a duplicate, or a reentrant request
// whose response is lost, moved the lock to another lease.
func TestAcquireNeverMovesAHeldLock(t *testing.T) {
	for name, id := range map[string]string{"a late duplicate": "1", "a reentrant request": "2"} {
		t.Run(name, func(t *testing.T) {
			runAll(t, func(e *env) {
				r := &Request{Name: "l", Client: "a", ID: "1", TTL: 20 * time.Second}
				g := e.take(r)
				lease, err := e.Renew(e.ctx(), "l", "a", g.Token, 10*time.Second)
				check(e.t, err)
				for _, other := range []string{"a", "z"} { // a lease that spans shards cannot be resized
					e.take(&Request{Name: other, Session: lease.ID})
				}
				r.ID = id
				again, err := e.Acquire(e.ctx(), r)
				switch {
				case id == "2" && (e.inSteps || len(e.shards) > 1):
					e.invalid(err, "lease_time_ms")
				case err != nil || again.Lease != lease.ID:
					e.t.Errorf("got %+v, %v, want lease %x", again, err, lease.ID)
				}
				for range 6 {
					time.Sleep(5 * time.Second)
					_, err := e.RenewSession(e.ctx(), lease.ID)
					check(e.t, err)
				}
				e.holds(g, true)
			})
		})
	}
}

func TestUnknownRequestReleasesNoOtherEntry(t *testing.T) {
	runAll(t, func(e *env) {
		e.grant(1)
		recipe, stopping, r := e.wantHeld(e.lock("l", 1)), New(e.config()), ask("b")
		r.ID = "1"
		parked := e.acquireAt(stopping, r)
		e.waits(parked)
		stopping.Close()
		e.refused(parked, ErrClosed)
		tokens := map[string]int64{"": recipe.Token, "b": e.queue().Waiters()[0].Token}
		for client, token := range tokens {
			if err := releaseError(e.Release(e.ctx(), "l", client, token, "unknown")); !errors.Is(err, ErrUnknownRequest) {
				e.t.Errorf("client %q: %v", client, err)
			}
		}
		e.queued("l", 2)
		check(e.t, releaseError(e.Release(e.ctx(), "l", "b", tokens["b"], "1")))
		check(e.t, releaseError(e.Release(e.ctx(), "l", "", tokens[""], "")))
		e.queued("l", 0)
	})
}

func TestDuplicateCostsOneCommand(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(1)
		for _, r := range []*Request{
			{Name: "session", Session: 1, ID: "1", Wait: time.Hour},
			{Name: "own", Client: "a", TTL: time.Hour, ID: "1", Wait: time.Hour},
			{Name: "try", Session: 1, ID: "1"},
		} {
			first, before := e.take(r), e.txns.Load()
			if again, commands := e.take(r), e.txns.Load()-before; again.Token != first.Token || again.Holds != 1 || commands != 1 {
				t.Errorf("%s: %d commands returned %+v after %+v", r.Name, commands, again, first)
			}
		}
	})
}

func TestPreparedDuplicateKeepsItsGrant(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(1)
		for _, r := range []*Request{
			{Name: "session", Session: 1, ID: "1", Wait: time.Hour},
			{Name: "own", Client: "a", TTL: time.Hour, ID: "1", Wait: time.Hour},
		} {
			first := e.take(r)
			p, c := e.Prepare(e.ctx(), r)
			w := &router.Write{Request: c}
			e.router.Write(e.ctx(), router.Batch{Writes: []*router.Write{w}})
			result, _ := w.Result.(*lockcmd.Result)
			if p.Settle(result, w.Err) {
				t.Errorf("%s: the command created a second entry", r.Name)
			}
			again, err := p.Finish(e.ctx())
			if err != nil || again[0].Token != first.Token || again[0].Holds != 1 || again[0].Lease != first.Lease {
				t.Errorf("%s: got %+v, %v after %+v", r.Name, again, err, first)
			}
		}
	})
}

func TestDuplicateAtAStaleNode(t *testing.T) {
	run(t, whole, func(e *env) {
		r := &Request{Name: "l", Client: "a", TTL: time.Hour, ID: "1", Wait: time.Hour}
		first := e.take(r)
		old, err := e.router.Range(e.ctx(), under("l/"))
		check(t, err)
		e.release(first)
		e.stale = old
		if again := e.take(r); again.Token <= first.Token {
			t.Errorf("the released token %d was granted again", again.Token)
		}
	})
}

package lock

import (
	"errors"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

const reusedTTL = 10 * time.Second

func (e *env) sessionFor(name string) int64 {
	e.t.Helper()
	s, err := e.OpenSession(e.ctx(), reusedTTL, name)
	check(e.t, err)
	return s.ID
}

func sole(name, request string, session int64) *Request {
	return &Request{Name: name, Client: "c", ID: request, Session: session, Wait: time.Minute, SoleLock: true}
}

func holdOf(g *Grant) Hold {
	return Hold{Name: g.Name, Client: g.Client, Request: g.Request, Session: g.Lease, Token: g.Token}
}

func (e *env) releaseChecked(g *Grant, want bool) {
	e.t.Helper()
	if _, held, err := e.ReleaseChecked(e.ctx(), holdOf(g)); err != nil || held != want {
		e.t.Fatalf("the release of token %d: held is %v, %v", g.Token, held, err)
	}
}

func TestLateAcquireLeavesNoEntryBesideAnother(t *testing.T) {
	run(t, whole, func(e *env) {
		session := e.sessionFor("l")
		e.releaseChecked(e.take(sole("l", "first", session)), true)
		for _, name := range []string{"l", "m"} {
			g := e.take(sole(name, "second", session))
			for _, wait := range []time.Duration{0, time.Minute} {
				late := sole("l", "first", session)
				late.Wait = wait
				e.refused(e.acquire(late), ErrSessionBusy)
			}
			if retried := e.take(sole(name, "second", session)); retried.Token != g.Token || retried.Holds != 1 {
				t.Errorf("the retry got %+v, and the first attempt %+v", retried, g)
			}
			e.releaseChecked(g, true)
			e.queued("l", 0)
		}
	})
}

func TestStrayEndsWithinOneTTL(t *testing.T) {
	run(t, whole, func(e *env) {
		session := e.sessionFor("l")
		e.take(sole("l", "late", session))
		began, next := time.Now(), e.acquire(ask("other"))
		for time.Since(began) < reusedTTL*9/10 {
			e.refused(e.acquire(sole("m", "next", session)), ErrSessionBusy)
			time.Sleep(reusedTTL / 20)
		}
		time.Sleep(reusedTTL / 5)
		e.granted(next)
	})
}

func TestSoleLockNeedsTheSessionsShard(t *testing.T) {
	run(t, shardmap.FirstMap([][]byte{[]byte("m")}), func(e *env) {
		session := e.sessionFor("l")
		e.refused(e.acquire(sole("x", "r", session)), ErrSessionBusy)
		e.queued("x", 0)
		e.take(&Request{Name: "x", Session: session})
		e.refused(e.acquire(sole("l", "r", session)), ErrSessionBusy)
	})
}

// A lock on another shard than its session is in the state that a split leaves.
func TestReleaseReportsWhetherTheLockWasHeld(t *testing.T) {
	for _, near := range []string{"l", "x"} {
		run(t, shardmap.FirstMap([][]byte{[]byte("m")}), func(e *env) {
			session := e.sessionFor(near)
			released := e.take(onSession("c", session))
			if retried := e.take(sole("l", "r", session)); retried.Token != released.Token {
				t.Errorf("the retry got the token %d, not %d", retried.Token, released.Token)
			}
			e.releaseChecked(released, true)
			e.releaseChecked(released, true)

			forced := e.take(onSession("c", session))
			e.releaseChecked(released, true) // a late copy
			e.holds(forced, true)
			check(t, e.ForceRelease(e.ctx(), "l", forced.Token, ""))
			e.releaseChecked(forced, false)

			deleted := e.take(onSession("c", session))
			e.deleteKey(deleted.Key)
			e.releaseChecked(deleted, false)

			revoked := e.take(onSession("c", session))
			wrong := holdOf(revoked)
			wrong.Session++
			_, _, err := e.ReleaseChecked(e.ctx(), wrong)
			e.invalid(err, "session_id")
			e.revoke(session)
			time.Sleep(time.Minute) // the owning shard forgets a lease with keys elsewhere a little later
			if _, _, err := e.ReleaseChecked(e.ctx(), holdOf(revoked)); !errors.Is(err, ErrNoSession) {
				t.Errorf("the release on a revoked session returned %v", err)
			}
		})
	}
}

func TestCloseLiftsOnlyTheNamedMinimumHolds(t *testing.T) {
	run(t, whole, func(e *env) {
		session := e.sessionFor("l")
		take := func(name string) *Grant {
			return e.take(&Request{Name: name, Session: session, Mode: Shared, Minimum: time.Hour})
		}
		received := take("l")
		e.release(received)
		take("l")
		take("m")
		take("n")
		for range 2 {
			check(t, e.CloseSession(e.ctx(), session, Lift{Name: "l", After: received.Token}, Lift{Name: "m"}))
			if q := e.busy(ask("other")); q.Minimum.Token != received.Token {
				t.Errorf("the minimum of %d is left, not that of %d", q.Minimum.Token, received.Token)
			}
			e.queued("l", 1)
			e.queued("m", 0)
			e.queued("n", 1)
		}
	})
}

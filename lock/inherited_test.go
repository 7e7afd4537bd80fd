package lock

import (
	"errors"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/contract"
)

// inherit makes all entries up to a token inherited.
func (e *env) inherit(restored bool, token int64) {
	floors := contract.TokenFloors{Rollback: token + 1}
	if restored {
		floors = contract.TokenFloors{Restore: token + 1}
	}
	e.floors = func() contract.TokenFloors { return floors }
}

func runInherited(t *testing.T, test func(e *env, restored bool)) {
	t.Helper()
	t.Run("restore", func(t *testing.T) { runBoth(t, func(e *env) { test(e, true) }) })
	t.Run("rollback", func(t *testing.T) { runBoth(t, func(e *env) { test(e, false) }) })
}

func TestAcquireWaitsForItsInheritedEntry(t *testing.T) {
	runInherited(t, func(e *env, restored bool) {
		old := e.granted(e.acquire(ask("a")))
		e.inherit(restored, old.Token)
		for _, r := range []*Request{
			{TTL: time.Minute}, {TTL: time.Minute, ID: old.Request}, {TTL: time.Minute, Wait: time.Second},
			{Session: old.Lease}, {Session: old.Lease, Wait: time.Second},
		} {
			r.Name, r.Client = "l", "a"
			if g, err := e.Acquire(e.ctx(), r); !errors.As(err, new(*NotGrantedError)) {
				e.t.Fatalf("%+v: got %+v, %v", r, g, err)
			}
		}
		again, other := e.acquire(ask("a")), e.acquire(ask("b"))
		_, err := e.Renew(e.ctx(), "l", "a", old.Token, 0)
		check(e.t, err)
		e.waits(again, other)
		<-other.done
		e.release(e.granted(other))
		<-again.done
		if g := e.granted(again); g.Token <= other.grant.Token || g.Holds != 1 {
			e.t.Errorf("got %+v after token %d", g, other.grant.Token)
		}
	})
}

func TestInheritedEntryOnASession(t *testing.T) {
	runInherited(t, func(e *env, restored bool) {
		e.grant(1)
		request := func(client, id string) *Request { return &Request{Name: "l", Client: client, Session: 1, ID: id} }
		old := e.granted(e.acquire(request("a", "1")))
		e.inherit(restored, old.Token)
		e.refused(e.acquire(request("b", "1")), ErrOtherClient)
		if g, err := e.Acquire(e.ctx(), request("a", "2")); !errors.As(err, new(*NotGrantedError)) {
			e.t.Fatalf("a reentrant request got %+v, %v", g, err)
		}
		if g := e.granted(e.acquire(request("a", "1"))); (g.Token > old.Token) != restored {
			e.t.Errorf("the retry got token %d after %d", g.Token, old.Token)
		}
	})
}

func TestInheritedWaiterQueuesAgain(t *testing.T) {
	runInherited(t, func(e *env, restored bool) {
		holder := e.granted(e.acquire(ask("a")))
		stopping := New(e.config())
		first := e.acquireAt(stopping, ask("b"))
		stopping.Close()
		<-first.done
		old, _, err := e.load(e.ctx(), clientKey("l/", "b"))
		check(e.t, err)
		e.inherit(restored, old.Token)
		again := e.acquire(ask("b"))
		e.waits(again)
		e.release(holder)
		if g := e.granted(again); g.Token <= old.Token {
			e.t.Errorf("got the inherited token %d", g.Token)
		}
		e.release(again.grant)
	})
}

func TestLockOnAnInheritedEntry(t *testing.T) {
	runInherited(t, func(e *env, restored bool) {
		e.grant(1)
		old := e.wantHeld(e.lock("l", 1))
		e.inherit(restored, old.Token)
		if h := e.wantHeld(e.lock("l", 1)); (h.Token > old.Token) != restored {
			e.t.Errorf("got token %d after %d", h.Token, old.Token)
		}
	})
}

func TestLockLeavesARestoredHoldOfTheLockAPI(t *testing.T) {
	runBoth(t, func(e *env) {
		e.grant(1)
		old := e.granted(e.acquire(&Request{Name: "l", Session: 1}))
		e.inherit(true, old.Token)
		e.wantErr(e.lock("l", 1), ErrOtherClient)
		_, err := e.Renew(e.ctx(), "l", "", old.Token, 0)
		check(e.t, err)
	})
}

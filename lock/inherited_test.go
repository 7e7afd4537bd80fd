package lock

import (
	"errors"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/keyspace"
)

// inherit makes all entries inherited.
func (e *env) inherit() {
	rev, err := e.router.ClusterRevision(e.ctx())
	check(e.t, err)
	e.floor.Store(rev + 1)
}

func TestAcquireWaitsForItsInheritedEntry(t *testing.T) {
	runBoth(t, func(e *env) {
		old := e.granted(e.acquire(ask("a")))
		e.inherit()
		for _, r := range []*Request{
			{TTL: time.Minute}, {TTL: time.Minute, ID: old.Request}, {TTL: time.Minute, Wait: time.Second},
		} {
			r.Name, r.Client = "l", "a"
			if g, err := e.Acquire(e.ctx(), r); !errors.As(err, new(*NotGrantedError)) {
				e.t.Fatalf("%+v: got %+v, %v", r, g, err)
			}
		}
		e.refused(e.acquire(&Request{Name: "l", Client: "a", Session: old.Lease, Wait: time.Second}), keyspace.ErrInherited)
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
	runBoth(t, func(e *env) {
		e.grant(1)
		request := func(client, id string) *Request { return &Request{Name: "l", Client: client, Session: 1, ID: id} }
		old := e.granted(e.acquire(request("a", "1")))
		e.inherit()
		other := e.acquire(ask("b"))
		e.refused(e.acquire(request("b", "1")), ErrOtherClient)
		e.refused(e.acquire(request("a", "1")), keyspace.ErrInherited)
		e.refused(e.acquire(request("a", "2")), keyspace.ErrInherited)
		e.wantErr(e.lock("l", 1), keyspace.ErrInherited)
		e.waits(other)
		e.release(old)
		e.granted(other)
	})
}

func TestInheritedWaiterQueuesAgain(t *testing.T) {
	runBoth(t, func(e *env) {
		holder := e.granted(e.acquire(ask("a")))
		stopping := New(e.config())
		first := e.acquireAt(stopping, ask("b"))
		stopping.Close()
		<-first.done
		old, _, err := e.load(e.ctx(), clientKey("l/", "b"))
		check(e.t, err)
		e.inherit()
		again := e.acquire(ask("b"))
		e.waits(again)
		e.release(holder)
		if g := e.granted(again); g.Token <= old.Token {
			e.t.Errorf("got the inherited token %d", g.Token)
		}
		e.release(again.grant)
	})
}

func TestRollbackWhileCallsWait(t *testing.T) {
	runBoth(t, func(e *env) {
		e.grant(1, 2)
		holder := e.wantHeld(e.lock("l", 1))
		locking, acquiring := e.lock("l", 2), e.acquire(ask("b"))
		e.inherit()
		e.wantErr(e.lock("l", 1), keyspace.ErrInherited)
		e.wantWaiting(locking)
		e.unlock(holder.Key)
		e.wantErr(locking, keyspace.ErrInherited)
		g := e.granted(acquiring)
		e.release(g)
		if h := e.wantHeld(e.lock("l", 2)); min(g.Token, h.Token) < e.floor.Load() {
			e.t.Errorf("tokens %d and %d under a floor of %d", g.Token, h.Token, e.floor.Load())
		}
	})
}

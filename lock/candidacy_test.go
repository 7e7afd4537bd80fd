package lock

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/keyspace"
)

func (e *env) candidacy(value string) *Request {
	return &Request{Name: "l", Session: e.sessionFor("l"), Wait: time.Minute, Candidate: []byte(value)}
}

func (e *env) wantLeader(value string) {
	e.t.Helper()
	if kv, _, err := e.Leader(e.ctx(), []byte("l")); err != nil || string(kv.Value) != value {
		e.t.Fatalf("the leader is %v, %v, want %q", kv, err, value)
	}
}

func TestCandidateKeepsItsPositionUntilItsSessionEnds(t *testing.T) {
	runBoth(t, func(e *env) {
		first, second, third := e.candidacy(""), e.candidacy("second"), e.candidacy("third")
		leader := e.take(first)
		if leader.TTL != reusedTTL || e.take(first).Token != leader.Token {
			t.Errorf("the grant is %+v", leader)
		}
		e.wantLeader("")

		hungUp := e.acquire(second)
		behind := e.acquire(third)
		hungUp.cancel()
		for _, second.Wait = range []time.Duration{0, time.Second} {
			if refusal := e.notGranted(second); refusal.Position != 1 {
				t.Errorf("the refusal is %+v", refusal)
			}
		}
		check(t, e.CloseSession(e.ctx(), first.Session))
		e.waits(behind)
		second.Wait = 0
		e.holds(e.take(second), true)
		e.wantLeader("second")

		check(t, e.CloseSession(e.ctx(), third.Session))
		e.refused(behind, ErrLost)
	})
}

func TestCandidateWaitsForEveryOlderKey(t *testing.T) {
	run(t, whole, func(e *env) {
		e.put("l/nested/key", 0)
		waiting := e.acquire(e.candidacy("v"))
		e.waits(waiting)
		e.deleteKey("l/nested/key")
		e.granted(waiting)
	})
}

func TestCandidateAdoptsNoOtherEntry(t *testing.T) {
	run(t, whole, func(e *env) {
		r := e.candidacy("v")
		held := e.take(onSession("c", r.Session))
		e.refused(e.acquire(r), ErrOtherMode)
		e.release(held)
		e.take(r)
		e.inherit()
		e.refused(e.acquire(r), keyspace.ErrInherited)
	})
}

package lock

import (
	"errors"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// A command that timed out may have applied. On a live session, its entry would hold the lock without the client's knowledge.
func TestAcquireWithdrawsAfterAnUnknownOutcome(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(1)
		failing := &failingCommands{Keyspace: e.store}
		e.store = failing
		if _, err := e.Acquire(e.ctx(), &Request{Name: "l", Session: 1}); !errors.Is(err, raft.ErrTimeout) {
			e.t.Fatalf("got %v, want a timeout", err)
		}
		e.queued("l", 1)
		failing.repaired.Store(true)
		time.Sleep(2 * cancelPause)
		e.queued("l", 0)
	})
}

// The countdown's lease starts before the write that uses it. If that write is slow, the minimum must still count from the grant.
func TestMinimumCountsFromALateGrant(t *testing.T) {
	run(t, whole, func(e *env) {
		c := e.config()
		c.Keyspace = lateOutcomes{c.Keyspace, 2 * time.Second}
		slow := New(c)
		defer slow.Close()
		g, err := slow.Acquire(e.ctx(), atLeast(ask("a")))
		check(e.t, err)
		began := time.Now()
		e.release(g)
		e.grantedBetween(e.acquire(ask("b")), began, punctual)
	})
}

package lock

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// lateCommands times out the first command, and keeps it for the test to apply.
type lateCommands struct {
	lockcmd.Store

	first *lockcmd.Command
}

func (s *lateCommands) ApplyLock(ctx context.Context, c *lockcmd.Command) (*lockcmd.Result, error) {
	if s.first == nil {
		s.first = c
		return nil, raft.ErrTimeout
	}
	return s.Store.ApplyLock(ctx, c)
}

func TestAcquireThatAppliesAfterItsCancellation(t *testing.T) {
	for name, c := range map[string]struct{ keepPosition, retried bool }{
		"abandoned": {}, "parked": {keepPosition: true}, "retried": {retried: true}, "parked and retried": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, whole, func(e *env) {
				e.grant(1)
				late := &lateCommands{Store: e.commands}
				e.commands = late
				r := &Request{Name: "l", Client: "a", ID: "1", Session: 1, Wait: time.Minute, KeepPosition: c.keepPosition}
				if _, err := e.Acquire(e.ctx(), r); !errors.Is(err, raft.ErrTimeout) {
					e.t.Fatalf("got %v", err)
				}
				time.Sleep(2 * time.Second)
				_, err := e.ApplyLock(e.ctx(), late.first)
				check(e.t, err)
				e.queued("l", 1)
				want := 0
				if c.retried {
					e.take(r)
					want = 1
				}
				time.Sleep(2*time.Second + parkTime)
				e.queued("l", want)
			})
		})
	}
}

func TestLockAdoptsALateAcquire(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(1)
		late := &lateCommands{Store: e.commands}
		e.commands = late
		if _, err := e.Acquire(e.ctx(), &Request{Name: "l", Session: 1}); !errors.Is(err, raft.ErrTimeout) {
			e.t.Fatalf("got %v", err)
		}
		_, err := e.ApplyLock(e.ctx(), late.first)
		check(e.t, err)
		e.wantHeld(e.lock("l", 1))
		time.Sleep(2 * cancelPause)
		e.queued("l", 1)
	})
}

package lock

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// failingCommands times out all commands until it is repaired. The first one applies anyway.
type failingCommands struct {
	contract.LockStore

	used, repaired atomic.Bool
}

func (s *failingCommands) ApplyLock(ctx context.Context, c *lockcmd.Command, quota contract.Quota) (*lockcmd.Result, error) {
	if s.repaired.Load() {
		return s.LockStore.ApplyLock(ctx, c, quota)
	}
	var err error
	if !s.used.Swap(true) {
		_, err = s.LockStore.ApplyLock(ctx, c, quota)
	}
	return nil, errors.Join(raft.ErrTimeout, err)
}

// The background retry of a cancellation must not release a lock that the Lock RPC has granted since.
func TestLockAdoptsAFailedAcquire(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(1)
		failing := &failingCommands{LockStore: e.store}
		e.store = failing
		if _, err := e.Acquire(e.ctx(), &Request{Name: "l", Session: 1}); !errors.Is(err, raft.ErrTimeout) {
			e.t.Fatalf("got %v", err)
		}
		e.queued("l", 1)
		failing.repaired.Store(true)
		e.wantHeld(e.lock("l", 1))
		time.Sleep(2 * cancelPause)
		e.queued("l", 1)
	})
}

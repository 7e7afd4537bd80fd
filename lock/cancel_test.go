package lock

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router"
)

// failingCommands times out all commands until it is repaired. The first one applies anyway.
type failingCommands struct {
	Keyspace

	used, repaired atomic.Bool
}

func (s *failingCommands) Write(ctx context.Context, b router.Batch) {
	w := b.Writes[0]
	if _, command := w.Request.(*lockcmd.Command); !command || s.repaired.Load() {
		s.Keyspace.Write(ctx, b)
		return
	}
	if !s.used.Swap(true) {
		s.Keyspace.Write(ctx, b)
	}
	w.Result, w.Err = nil, errors.Join(raft.ErrTimeout, w.Err)
}

// The background retry of a cancellation must not release a lock that the Lock RPC has granted since.
func TestLockAdoptsAFailedAcquire(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(1)
		failing := &failingCommands{Keyspace: e.store}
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

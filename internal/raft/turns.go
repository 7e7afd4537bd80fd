package raft

import (
	"context"
	"runtime"
	"time"
)

// A batch has about the same cost in log writes, messages and apply, however many commands it holds. A busy node that
// leads many shards would send a stream of small batches for each. So a batch with revisions needs a turn: a slot of a
// host-wide semaphore, held from its oracle request until it applies. Meanwhile the other shards' commands accumulate
// into larger batches. Under light load a turn is always free.

const (
	// minTurns is the minimum number of turns. Above it, a host has one per processor.
	minTurns = 2
	// maxTurnWait is how long a shard waits before it proceeds without a turn. The shards that hold the turns may be slow,
	// or lack a quorum.
	maxTurnWait = 20 * time.Millisecond
)

// turns is a FIFO semaphore that a host's replicas share. The channel has one element per turn in use.
type turns chan struct{}

func newTurns() turns { return make(turns, max(minTurns, runtime.GOMAXPROCS(0))) }

// turn is an acquired slot of the turns semaphore. A batch has the zero turn if it proceeds without a slot, because its
// wait timed out or it shares a Raft step with another shard's batch.
type turn struct{ of turns }

// try takes a turn if one is free.
func (t turns) try() (turn, bool) {
	select {
	case t <- struct{}{}:
		return turn{t}, true
	default:
		return turn{}, false
	}
}

// take waits for a turn. It returns the zero turn after maxTurnWait, or if ctx ends.
func (t turns) take(ctx context.Context) turn {
	timer := time.NewTimer(maxTurnWait)
	defer timer.Stop()
	select {
	case t <- struct{}{}:
		return turn{t}
	case <-timer.C:
	case <-ctx.Done():
	}
	return turn{}
}

// end releases the turn. It is idempotent.
func (t *turn) end() {
	if t.of != nil {
		<-t.of
		t.of = nil
	}
}

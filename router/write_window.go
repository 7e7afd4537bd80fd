package router

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
)

const (
	// A request takes one slot of the write window, plus one for each bytesPerWrite of its size.
	bytesPerWrite = 16 << 10
	// maxTurn is how long a write counts against its shard's window. It may wait much longer for a key lock or for another shard,
	// and such writes must not fill the window.
	maxTurn = time.Second
	// fullQueuePause is the mean pause before a write is offered again to a leader whose queue was full.
	fullQueuePause = 20 * time.Millisecond
)

// inTurn waits until the client has room in this gateway's write window for the shard, and then calls write. If other
// gateways have filled the leader's queue, it retries for up to maxTurn.
func (r *Router) inTurn(ctx context.Context, shardID uint64, writes int, write func() error) error {
	turn, err := r.budgets.Writes.Of(shardID).Acquire(ctx, int64(writes))
	if err != nil {
		return err
	}
	began, timer := time.Now(), time.AfterFunc(maxTurn, turn.Release)
	defer func() {
		if timer.Stop() {
			turn.Release()
		}
	}()
	for {
		if err = write(); !errors.Is(err, raft.ErrTooManyRequests) || time.Since(began) >= maxTurn {
			return err
		}
		if !timing.Sleep(ctx, fullQueuePause/2+rand.N(fullQueuePause)) {
			return err
		}
	}
}

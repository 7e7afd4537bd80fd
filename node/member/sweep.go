package member

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// sweepPause lies between two attempts to make the shards take over a compaction.
const sweepPause = time.Second

// sweeping makes the data shards take over each compaction of the cluster, which is
// decided in the system shard.
type sweeping struct {
	// compacted returns the compaction revision and what is closed when it may have
	// changed.
	compacted func() (rev int64, changed <-chan struct{})
	sweep     func(ctx context.Context, rev int64) error
	log       *slog.Logger
}

// run abandons a sweep as soon as there is a newer compaction. A sweep does not end while a shard has no leader,
// and the other shards must not wait for that.
func (s *sweeping) run(ctx context.Context) {
	for ctx.Err() == nil {
		rev, changed := s.compacted()
		sweep, abandon := context.WithCancel(ctx)
		var running sync.WaitGroup
		if rev > 0 {
			running.Go(func() { s.sweepTo(sweep, rev) })
		}
		for now := rev; now == rev && ctx.Err() == nil; now, changed = s.compacted() {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
		abandon()
		running.Wait()
	}
}

// sweepTo keeps the local shards at a compaction until ctx ends. Any change of the cluster may have added a shard.
func (s *sweeping) sweepTo(ctx context.Context, rev int64) {
	for ctx.Err() == nil {
		_, changed := s.compacted()
		var again <-chan time.Time
		if err := s.sweep(ctx, rev); err != nil && ctx.Err() == nil && !errors.Is(err, raft.ErrStopped) {
			s.log.Warn("cannot apply the compaction to a shard; retrying",
				slog.Int64("revision", rev), slog.Any("error", err))
			again = time.After(sweepPause)
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
		}
	}
}

package member

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// adoptionPause is the pause between two attempts to apply a compaction to the shards.
const adoptionPause = time.Second

// compactionFollower makes the data shards take over each compaction of the cluster, which is
// decided in the system shard.
type compactionFollower struct {
	// compacted returns the compaction revision, and a channel that is closed when it may have changed.
	compacted func() (rev int64, changed <-chan struct{})
	adopt     func(ctx context.Context, rev int64) error
	log       *slog.Logger
}

// run abandons a physical compaction as soon as there is a newer compaction. A physical compaction does not end while a shard has no leader,
// and the other shards must not wait for that.
func (s *compactionFollower) run(ctx context.Context) {
	for ctx.Err() == nil {
		rev, changed := s.compacted()
		adopt, abandon := context.WithCancel(ctx)
		var running sync.WaitGroup
		if rev > 0 {
			running.Go(func() { s.keepAt(adopt, rev) })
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

// keepAt keeps the local shards at a compaction until ctx ends. Any change of the cluster may have added a shard.
func (s *compactionFollower) keepAt(ctx context.Context, rev int64) {
	for ctx.Err() == nil {
		_, changed := s.compacted()
		var again <-chan time.Time
		if err := s.adopt(ctx, rev); err != nil && ctx.Err() == nil && !errors.Is(err, raft.ErrStopped) {
			s.log.Warn("cannot apply the compaction to a shard; retrying",
				slog.Int64("revision", rev), slog.Any("error", err))
			again = time.After(adoptionPause)
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
		}
	}
}

package callmux

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// barrierInterval is the pause between two read barriers of a shard.
	barrierInterval = time.Second
	// maxBarrierTime is how long a barrier may take before its shard counts as lagging.
	maxBarrierTime = time.Second
	// idleBarriers is the number of barriers after which a shard that nobody asks about is no longer checked.
	idleBarriers = 2
)

// lag checks, for all streams together, that the node keeps up with the shards on which calls wait.
type lag struct {
	barrier  func(ctx context.Context, key []byte) error
	ctx      context.Context //nolint:containedctx // the lifetime of the checks
	cancel   context.CancelFunc
	checking sync.WaitGroup

	// mu protects shards and its elements.
	mu     sync.Mutex
	shards map[uint64]*shardLag
}

type shardLag struct {
	key []byte
	// since is the start of the first barrier after the last successful one, or zero.
	since time.Time
	// unasked counts the barriers since the last call of lagging.
	unasked int
}

func newLag(barrier func(context.Context, []byte) error) *lag {
	ctx, cancel := context.WithCancel(context.Background())
	return &lag{barrier: barrier, ctx: ctx, cancel: cancel, shards: make(map[uint64]*shardLag)}
}

// lagging reports whether the node may be missing events of a shard, which contains key. It never waits.
func (l *lag) lagging(shard uint64, key []byte) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.shards[shard]
	if s == nil {
		s = new(shardLag)
		l.shards[shard] = s
		l.checking.Go(func() { l.check(shard, s) })
	}
	s.key, s.unasked = key, 0
	return !s.since.IsZero() && time.Since(s.since) >= maxBarrierTime
}

func (l *lag) check(shard uint64, s *shardLag) {
	for key := l.begin(shard, s); key != nil; key = l.begin(shard, s) {
		if l.barrier(l.ctx, key) == nil {
			l.mu.Lock()
			s.since = time.Time{}
			l.mu.Unlock()
		}
		if !timing.Sleep(l.ctx, barrierInterval) {
			return
		}
	}
}

// begin records the start of a barrier and returns its key, or forgets the shard and returns nil.
func (l *lag) begin(shard uint64, s *shardLag) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.unasked++; s.unasked > idleBarriers {
		delete(l.shards, shard)
		return nil
	}
	if s.since.IsZero() {
		s.since = time.Now()
	}
	return s.key
}

func (l *lag) close() {
	l.cancel()
	l.checking.Wait()
}

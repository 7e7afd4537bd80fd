package callmux

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// barrierInterval is the pause after a shard's successful read barrier.
	barrierInterval = time.Second
	// slowBarrier is how long a barrier may take before the node looks for the cause. It is also the pause before a retry.
	slowBarrier = 250 * time.Millisecond
	// maxUnasked is how long a shard is checked after a stream last asked about it. Streams ask for each heartbeat.
	maxUnasked = 2 * maxHeartbeatInterval
)

// lag checks, for all streams together, that the node keeps up with the shards of their calls.
type lag struct {
	config   *Config
	checking *lifetime.Lifetime

	// mu protects streams, shards and its elements.
	mu      sync.Mutex
	streams map[*stream]struct{}
	shards  map[uint64]*shardLag
}

type shardLag struct {
	id      uint64
	key     []byte
	asked   time.Time
	lagging bool
}

func newLag(c *Config) *lag {
	return &lag{config: c, checking: lifetime.New(context.Background()), streams: make(map[*stream]struct{}), shards: make(map[uint64]*shardLag)}
}

// subscribe has a stream review its calls whenever a shard starts or stops lagging.
func (l *lag) subscribe(s *stream) (unsubscribe func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.streams[s] = struct{}{}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.streams, s)
	}
}

// lagging reports whether another node would serve a shard, which contains key, better. It never waits.
func (l *lag) lagging(shard uint64, key []byte) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.shards[shard]
	if s == nil {
		s = &shardLag{id: shard}
		l.shards[shard] = s
		l.checking.Go(func(ctx context.Context) {
			for l.check(ctx, s) {
				timing.Sleep(ctx, barrierInterval)
			}
		})
	}
	s.key, s.asked = key, time.Now()
	return s.lagging
}

// check passes one read barrier. It returns false if the shard is no longer to be checked.
func (l *lag) check(ctx context.Context, s *shardLag) bool {
	pending, passed := context.WithCancel(ctx)
	var diagnosis sync.WaitGroup
	defer diagnosis.Wait()
	defer passed()
	diagnosis.Go(func() {
		for timing.Sleep(pending, slowBarrier) {
			l.set(s, l.config.Stranded(pending, s.id) && pending.Err() == nil)
		}
		l.set(s, false)
	})
	for key := l.keyOf(ctx, s); key != nil; key = l.keyOf(ctx, s) {
		if l.config.Barrier(ctx, key) == nil {
			return true
		}
		timing.Sleep(ctx, slowBarrier)
	}
	return false
}

// keyOf returns the key for the next barrier, or forgets the shard and returns nil.
func (l *lag) keyOf(ctx context.Context, s *shardLag) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(s.asked) > maxUnasked || ctx.Err() != nil {
		delete(l.shards, s.id)
		return nil
	}
	return s.key
}

func (l *lag) set(s *shardLag, lagging bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.lagging != lagging {
		s.lagging = lagging
		for st := range l.streams {
			st.reviewNow()
		}
	}
}

func (l *lag) close() { l.checking.Stop() }

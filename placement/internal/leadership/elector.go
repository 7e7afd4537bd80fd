package leadership

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// ElectorConfig connects an Elector to a node.
type ElectorConfig struct {
	Self    uint64
	Members Members
	// Heartbeat is Raft's heartbeat interval. Election is its shortest election timeout, and bounds the calls below.
	Heartbeat, Election time.Duration
	// Leaderless returns the voters' nodes for each local shard without a known leader. All nodes list them in one order.
	// A voter on an unknown node is 0.
	Leaderless func() map[uint64]raft.Electorate
	// Poll calls raft.Host.ServePolls on a node, which may be this one.
	Poll func(ctx context.Context, node uint64, polls []raft.Poll) (map[uint64]raft.Standing, error)
	// Misses calls Elector.Misses on another node.
	Misses func(ctx context.Context, node, missing uint64) (bool, error)
}

// Elector finds shards without a leader sooner than Raft's timers do, and starts their elections. Its evidence comes from
// polls while the node starts (polls.go), and from the failure of a leader's node afterwards (failover.go). In both cases,
// vacancy.candidates decides who campaigns. Its methods are safe for concurrent use. See docs/design/leadership.md#early-elections.
type Elector struct {
	c    ElectorConfig
	life *lifetime.Lifetime
	// unheard has an *atomic.Int64 for each other node. It counts this node's heartbeats since that node's last message,
	// so a suspended process counts none.
	unheard sync.Map
	// slow is set while this node should lead only as a last resort.
	slow atomic.Bool

	// mu protects the fields below.
	mu sync.Mutex
	// polling has the nodes whose poll is in flight, and responses has each node's latest response.
	polling   map[uint64]bool
	responses map[uint64]response
	// idleSince is when each shard was first seen with an idle majority.
	idleSince map[uint64]time.Time
	// replicas take part in failover. It is nil before Follow and after Close.
	replicas []Candidate
	// unfollow ends the goroutines that watch them.
	unfollow context.CancelFunc
	// lostAt is when each node was last declared failed.
	lostAt map[uint64]time.Time
	// lastLeader is the replica that led each shard last. A replica that has campaigned and lost knows no leader.
	lastLeader map[uint64]uint64
}

// NewElector returns an elector that has not started yet. The caller must call Close.
func NewElector(c ElectorConfig) *Elector {
	return &Elector{
		c: c, life: lifetime.New(context.Background()), unfollow: func() {},
		polling: make(map[uint64]bool), responses: make(map[uint64]response),
		lostAt: make(map[uint64]time.Time), lastLeader: make(map[uint64]uint64),
	}
}

// Start starts the elector's loop, and must be called at most once. The loop polls until caughtUp is called, and then
// watches for failed nodes.
func (e *Elector) Start() (caughtUp func()) {
	starting, caughtUp := context.WithCancel(e.life.Context())
	e.life.Go(func(ctx context.Context) {
		periodic.Run(starting, pollInterval, func() { e.pollVoters(starting) })
		periodic.Run(ctx, e.c.Heartbeat, e.countSilence)
	})
	return caughtUp
}

// Close stops the elector. Afterwards the node campaigns only on Raft's timers, or on a peer's request. It is idempotent.
func (e *Elector) Close() {
	e.life.Cancel(nil)
	e.mu.Lock()
	e.replicas = nil
	e.mu.Unlock()
	e.life.Stop()
}

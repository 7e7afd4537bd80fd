package leadership

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/placement/control"
	"github.com/latchkey-db/latchkey/internal/placement/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// spreadInterval is how often a node checks whether it leads too many shards. It hands
	// one over at a time.
	spreadInterval = time.Second
	// handoversAtOnce is how many shards a node that stops hands over side by side.
	handoversAtOnce = 2
	// handoverElections is how many election timeouts one change of leader is waited for.
	handoverElections = 4
	// handoverAttempts is how often a leadership is offered before a node stops without
	// having handed it over.
	handoverAttempts = 3
	// firstBackoff is how long a node that did not take over is left alone. Each further time
	// it is twice as long, up to longestBackoff.
	firstBackoff   = 5 * time.Second
	longestBackoff = time.Minute
)

// backoff holds the nodes that are offered no leadership for a while, since they did not take
// over what they were offered last. Who offers is served by nobody meanwhile.
type backoff struct {
	mu sync.Mutex
	// until and last say for each such node when that ends, and how long it takes;
	// protected by mu.
	until map[uint64]time.Time
	last  map[uint64]time.Duration
}

// offered notes what came of an offer to a node.
func (b *backoff) offered(node uint64, taken bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if taken {
		delete(b.until, node)
		delete(b.last, node)
		return
	}
	if b.until == nil {
		b.until, b.last = make(map[uint64]time.Time), make(map[uint64]time.Duration)
	}
	b.last[node] = timing.Backoff(b.last[node], firstBackoff, longestBackoff)
	b.until[node] = time.Now().Add(b.last[node])
}

// active reports whether a node is to be left alone.
func (b *backoff) active(node uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().Before(b.until[node])
}

// Config says what a Spreader spreads, and how it reaches other nodes.
type Config struct {
	// Self is this node.
	Self uint64
	// System is this node's replica of the system shard. Data returns those of the data shards by ID.
	System *raft.Replica
	Data   func() map[uint64]*raft.Replica
	// Members are the cluster's.
	Members control.Members
	// State returns the system shard's state, and Reported the node that last reported that it leads a
	// shard, 0 for none. Only Start needs Reported.
	State    func() *system.State
	Reported func(shardID uint64) (node uint64)
	// Applied asks another node how far its replica of a shard has applied. It returns soon, whatever becomes of that node.
	Applied func(ctx context.Context, node, shardID uint64) (uint64, error)
	// Slow reports whether another node has a slow disk, slow links or little space. It then gets a leadership only as a last resort.
	Slow func(ctx context.Context, node uint64) bool
	// Fitness returns remote.Server.Fitness of any node, or 0 if it does not respond soon. Only Start needs it.
	Fitness func(ctx context.Context, node uint64) (epoch int64)
	// Release has the system shard's leader give its numbers back before it goes; resume is
	// called when it has gone or stays.
	Release func(ctx context.Context) (resume func())
	// Election is Raft's timeout.
	Election time.Duration
	Log      *slog.Logger
}

// Spreader spreads the leaders of the data shards over the nodes, and hands over
// what this node leads before it stops.
type Spreader struct {
	c       Config
	backoff backoff
	trust   trust
	// refused is the last shard that a preferred node did not take over. led is by shard ID. Only prefer uses them.
	refused uint64
	led     map[uint64]ledBy

	stop context.CancelFunc
	wg   sync.WaitGroup
}

// NewSpreader returns a spreader that does nothing of its own until Start.
func NewSpreader(c Config) *Spreader {
	return &Spreader{c: c, led: make(map[uint64]ledBy), stop: func() {}}
}

// Start looks for leaderships to hand over until Close.
func (s *Spreader) Start() {
	var ctx context.Context
	ctx, s.stop = context.WithCancel(context.Background())
	s.wg.Go(func() { periodic.Run(ctx, s.c.Election, func() { s.poll(ctx) }) })
	s.wg.Go(func() {
		periodic.Run(ctx, spreadInterval, func() {
			s.prefer(ctx)
			s.spread(ctx)
		})
	})
}

// Close ends that.
func (s *Spreader) Close() {
	s.stop()
	s.wg.Wait()
}

// leads returns who leads the data shards, as this node knows it.
func (s *Spreader) leads(data map[uint64]*raft.Replica) []shardLeader {
	leads := make([]shardLeader, 0, len(data))
	for id, r := range data {
		if node := s.leader(r); node != 0 {
			leads = append(leads, shardLeader{Shard: id, Node: node})
		}
	}
	slices.SortFunc(leads, func(a, b shardLeader) int { return int(a.Shard) - int(b.Shard) })
	return leads
}

// spread hands over one leadership if this node has too many.
func (s *Spreader) spread(ctx context.Context) {
	data := s.c.Data()
	leads := s.leads(data)
	if len(leads) < len(data) {
		return // somebody is being elected
	}
	state := s.c.State()
	b := balance{self: s.c.Self, count: countLeads(leads), targets: make(map[uint64][]uint64)}
	if state.Partial() {
		b.oracle = s.leader(s.c.System)
		for id := range state.Shards {
			if data[id] == nil && state.Active(id) {
				b.count[s.c.Reported(id)]++
			}
		}
	}
	for _, lead := range leads {
		// A transfer would restart the snapshot that a move is sending.
		if lead.Node == s.c.Self && !state.Shards[lead.Shard].Move.Running {
			b.targets[lead.Shard] = slices.DeleteFunc(s.c.Members.VotersOf(lead.Shard), func(n uint64) bool {
				return s.backoff.active(n) || state.Nodes[n].Draining || !s.balancesWith(state, n)
			})
		}
	}
	// Whether a node is fit is asked only of the one that would get the leadership.
	for h, ok := b.next(); ok; h, ok = b.next() {
		if r := data[h.Shard]; r.Steady(s.c.Members.ReplicaOf(h.Shard, h.To)) && s.caughtUp(ctx, h.To, r) && !s.c.Slow(ctx, h.To) {
			s.offer(ctx, r, h.To)
			return
		}
		b.exclude(h.To)
	}
}

// caughtUp reports whether a node is there and its replica of a shard can lead without
// delay: whether it follows over Raft's own links, and answers calls.
func (s *Spreader) caughtUp(ctx context.Context, node uint64, r *raft.Replica) bool {
	return raft.Live(ctx, r, s.c.Members.ReplicaOf(r.ShardID(), node), s.applied(node, r))
}

// applied returns what asks a node how far its replica of a shard has applied.
func (s *Spreader) applied(node uint64, r *raft.Replica) func(context.Context) (uint64, error) {
	return func(ctx context.Context) (uint64, error) { return s.c.Applied(ctx, node, r.ShardID()) }
}

// offer has a replica hand its leadership to a node, waits for a moment until it has
// gone, and reports whether it has.
func (s *Spreader) offer(ctx context.Context, r *raft.Replica, node uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, handoverElections*s.c.Election)
	defer cancel()
	if r == s.c.System {
		resume := s.c.Release(ctx)
		defer resume()
	}
	err := r.HandOver(ctx, s.c.Members.ReplicaOf(r.ShardID(), node), s.applied(node, r))
	s.backoff.offered(node, err == nil)
	if err != nil {
		s.c.Log.Debug("leadership transfer failed", slog.Uint64("shard", r.ShardID()), slog.Any("error", err))
	}
	return err == nil
}

// Drain hands over all that this node leads, handoversAtOnce shards at a time: more of them
// slow each other down while the clients of each wait. The system shard comes last, when
// the others are served again: while it moves, they can't get numbers.
func (s *Spreader) Drain(ctx context.Context) {
	var mu sync.Mutex
	var left []uint64 // protected by mu
	handOver := func(r *raft.Replica, to []uint64) {
		if len(to) > 0 && !s.handOver(ctx, r, to) {
			mu.Lock()
			defer mu.Unlock()
			left = append(left, r.ShardID())
		}
	}
	data := s.c.Data()
	leads := s.leads(data)
	count := countLeads(leads)
	var under errgroup.Group
	under.SetLimit(handoversAtOnce)
	for _, lead := range leads {
		if lead.Node == s.c.Self {
			to := s.others(lead.Shard, count)
			under.Go(func() error {
				handOver(data[lead.Shard], to)
				return nil // told below
			})
		}
	}
	_ = under.Wait()
	if s.leader(s.c.System) == s.c.Self {
		handOver(s.c.System, s.others(shardmap.SystemShard, count))
	}
	if len(left) > 0 && len(s.c.Members.Voters()) > 1 {
		s.c.Log.Warn("cannot transfer leadership before shutdown; the remaining nodes will hold elections", slog.Any("shards", left))
	}
}

// Shed makes one attempt to transfer each of this node's leaderships to a voter that is better.
func (s *Spreader) Shed(ctx context.Context, better func(node uint64) bool) {
	data := s.c.Data()
	count := countLeads(s.leads(data))
	for _, r := range append(slices.Collect(maps.Values(data)), s.c.System) {
		if r.Serving() == 0 {
			continue
		}
		for _, node := range s.others(r.ShardID(), count) {
			if !s.backoff.active(node) && s.follows(r, node) && better(node) && s.caughtUp(ctx, node, r) {
				s.offer(ctx, r, node)
				break
			}
		}
	}
}

func (s *Spreader) follows(r *raft.Replica, node uint64) bool {
	_, ok := r.Follows(s.c.Members.ReplicaOf(r.ShardID(), node))
	return ok
}

// Yield transfers this node's leadership of a data shard to another of its voters, if one can take it.
func (s *Spreader) Yield(ctx context.Context, shardID uint64) {
	data := s.c.Data()
	r := data[shardID]
	if r == nil {
		return
	}
	if s.handOver(ctx, r, s.others(shardID, countLeads(s.leads(data)))) {
		return
	}
	// No voter on a staying node took over. Leaving nodes decline offers, but one must lead until its replica has moved.
	state := s.c.State()
	for _, node := range state.Holders(shardID) {
		replica := s.c.Members.ReplicaOf(shardID, node)
		if _, ok := r.Follows(replica); ok && state.Nodes[node].Leaving && r.Transfer(replica) == nil {
			return
		}
	}
}

// leader returns the node that leads a shard, as far as this one knows, 0 if none.
func (s *Spreader) leader(r *raft.Replica) uint64 {
	return s.c.Members.NodeOf(r.ShardID(), r.Leader().ReplicaID)
}

// others returns the other voters of a shard, ordered by preference and then by their number of leaderships.
// It counts one more for the first.
func (s *Spreader) others(shardID uint64, count map[uint64]int) []uint64 {
	others := slices.DeleteFunc(s.c.Members.VotersOf(shardID), func(n uint64) bool { return n == s.c.Self })
	state := s.c.State()
	slices.SortStableFunc(others, func(a, b uint64) int { return cmp.Or(s.compareSuccessors(state, a, b), count[a]-count[b]) })
	if len(others) > 0 {
		count[others[0]]++
	}
	return others
}

// handOver hands one leadership to the first of some nodes that can take it.
func (s *Spreader) handOver(ctx context.Context, r *raft.Replica, to []uint64) bool {
	for attempt := range handoverAttempts {
		slices.SortStableFunc(to, func(a, b uint64) int { return rank(s.backoff.active(a)) - rank(s.backoff.active(b)) })
		for _, node := range to {
			if ctx.Err() != nil {
				return false
			}
			if s.caughtUp(ctx, node, r) && (attempt > 0 || !s.c.Slow(ctx, node)) && s.offer(ctx, r, node) {
				return true
			}
			// Who leads by now may not serve yet, but must not be asked to hand over again.
			if by := s.leader(r); by != 0 && by != s.c.Self {
				return true
			}
		}
	}
	return false
}

// rank puts those last for which something holds.
func rank(holds bool) int {
	if holds {
		return 1
	}
	return 0
}

// Move has a node lead the system shard, and those data shards that this node leads and it holds,
// and reports whether it leads the system shard.
func (s *Spreader) Move(ctx context.Context, node uint64) bool {
	data := s.c.Data()
	for _, lead := range s.leads(data) {
		if lead.Node == s.c.Self && slices.Contains(s.c.Members.VotersOf(lead.Shard), node) && s.caughtUp(ctx, node, data[lead.Shard]) {
			s.offer(ctx, data[lead.Shard], node)
		}
	}
	return s.offer(ctx, s.c.System, node)
}

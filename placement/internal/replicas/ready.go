package replicas

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// readyPoll is the interval at which a starting node checks its replicas.
const readyPoll = 5 * time.Millisecond

// leaderElections is how many election timeouts a starting node waits for the leaders of its shards.
const leaderElections = 5

// AwaitLeaders waits until every shard has a leader and a descriptor, and until the local replicas hold
// all that they showed before a restart. A shard's leader gives it its first descriptor; all shards are
// handled in each pass, because nodes that waited for each other's shards one by one would deadlock.
//
// A node that is being removed does not wait: it hears no leader of the shards that have removed it,
// and it must still transfer the leaderships that it wins. The wait for a leader is bounded,
// because a shard without a quorum must not keep the node from serving the others.
func (s *Set) AwaitLeaders(ctx context.Context) error {
	deadline := time.Now().Add(leaderElections * s.c.Election)
	return poll(ctx, func() (bool, error) {
		state, _ := s.c.State()
		if state.Nodes[s.c.Self].Leaving {
			return true, nil
		}
		if s.partial(state) {
			return s.led(state) || time.Now().After(deadline), nil
		}
		ready := true
		for id, d := range s.Serving() {
			ok, err := s.giveDescriptor(ctx, d, state)
			if err != nil {
				return false, fmt.Errorf("give shard %d its descriptor: %w", id, err)
			}
			down := d.Descriptor().HasDescriptor() && !hasLeader(d.Replica()) && time.Now().After(deadline)
			ready = ready && (down || ok && d.Replica().Recovered())
		}
		return ready, nil
	})
}

// led reports whether the node serves from its replicas of all shards that it holds, and these have leaders.
func (s *Set) led(state *system.State) bool {
	for id := range state.Shards {
		if !state.Active(id) || s.Layout().Withdrawn(id) || !slices.Contains(state.StoringNodes(id), s.c.Self) {
			continue
		}
		if d := s.Serving()[id]; d == nil || !hasLeader(d.Replica()) || !d.Replica().Recovered() {
			return false
		}
	}
	return true
}

// AwaitServing waits until the layout includes each replica that this node holds and that has a leader. A shard that
// was created while the node was down counts on its vote, but enters the layout only after receiving its data.
// Once all replicas have served, later reshards and moves cause no wait.
func (s *Set) AwaitServing(ctx context.Context) error {
	if s.servedAll.Load() {
		return nil
	}
	var awaited uint64
	err := poll(ctx, func() (bool, error) {
		state, _ := s.c.State()
		all := true
		for id := range state.Shards {
			if !state.Active(id) || s.Serving()[id] != nil || !slices.Contains(state.StoringNodes(id), s.c.Self) {
				continue
			}
			if d := s.Get(id); d == nil || hasLeader(d.Replica()) {
				awaited = id
				return false, nil
			}
			all = false
		}
		s.servedAll.CompareAndSwap(false, all)
		return true, nil
	})
	if err != nil {
		return fmt.Errorf("shard %d has not caught up: %w", awaited, err)
	}
	return nil
}

// hasLeader reports whether a replica serves as leader or knows another that leads.
func hasLeader(r *raft.Replica) bool {
	leader := r.Leader().ReplicaID
	return r.Serving() != 0 || leader != 0 && leader != r.ReplicaID()
}

// descriptorLoop runs until the node's first replicas have their descriptors, and updates the layout as these
// arrive. With partial replication it also proposes them, because AwaitLeaders does not wait for that.
func (s *Set) descriptorLoop(ctx context.Context) {
	last := -1
	err := poll(ctx, func() (bool, error) {
		state, _ := s.c.State()
		lacking := 0
		for id, d := range s.Running() {
			if !state.Initial(id) || s.c.First[d.Replica().ReplicaID()] == 0 || d.Descriptor().HasDescriptor() {
				continue
			}
			lacking++
			if !s.partial(state) {
				continue
			}
			if _, err := s.giveDescriptor(ctx, d, state); err != nil && !errors.Is(err, raft.ErrStopped) {
				return false, fmt.Errorf("give shard %d its descriptor: %w", id, err)
			}
		}
		if lacking != last {
			last = lacking
			s.notify()
		}
		return lacking == 0, nil
	})
	if err != nil && ctx.Err() == nil {
		s.c.Fail(err)
	}
}

// Lacking returns the shards of which this node holds no state yet. It must serve no client meanwhile.
// With partial replication there are none, because other nodes serve them.
func (s *Set) Lacking() []uint64 { return s.Layout().Lacking() }

// AwaitState waits until no shard is lacking. A node that is being removed may wait until it stops.
func (s *Set) AwaitState(ctx context.Context) error {
	return poll(ctx, func() (bool, error) { return len(s.Lacking()) == 0, nil })
}

func poll(ctx context.Context, done func() (bool, error)) error {
	t := time.NewTicker(readyPoll)
	defer t.Stop()
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// giveDescriptor gives one of the cluster's first shards its descriptor if this node leads it; Activate does
// that for the others. It reports whether the shard has one, and a leader.
func (s *Set) giveDescriptor(ctx context.Context, d *shard.Data, state *system.State) (ready bool, err error) {
	r := d.Replica()
	if d.Descriptor().HasDescriptor() {
		return hasLeader(r), nil
	}
	if r.Serving() == 0 || !state.Initial(r.ShardID()) || !state.Active(r.ShardID()) {
		return false, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, 4*s.c.Election, raft.ErrTimeout)
	defer cancel()
	// The revision comes first: no node serves clients before the shard has its descriptor.
	if rev := state.Cluster.FirstRevision; rev > 0 {
		err = d.CompactTo(ctx, rev)
	}
	if err == nil {
		err = d.GiveDescriptor(ctx, shard.Descriptor{Ordered: state.Order.Begun, Owned: state.Map.Owned(r.ShardID())})
	}
	if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrNotApplied) || errors.Is(err, raft.ErrTimeout) {
		err = nil // the next pass retries
	}
	return false, err
}

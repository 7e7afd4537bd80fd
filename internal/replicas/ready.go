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

// AwaitLeaders waits until every shard has a leader and a descriptor, and until the local replicas hold
// all that they showed before a restart. A shard's leader gives it its first descriptor; all shards are
// handled in each pass, because nodes that waited for each other's shards one by one would deadlock.
//
// A node that is being removed does not wait: it hears no leader of the shards that have removed it,
// and it must still transfer the leaderships that it wins.
func (s *Set) AwaitLeaders(ctx context.Context) error {
	return poll(ctx, func() (bool, error) {
		state, _ := s.c.State()
		if state.Nodes[s.c.Self].Leaving {
			return true, nil
		}
		ready := true
		for id, d := range s.Serving() {
			ok, err := s.giveShape(ctx, d, state)
			if err != nil {
				return false, fmt.Errorf("give shard %d its shape: %w", id, err)
			}
			ready = ready && ok && d.Replica().Recovered()
		}
		return ready, nil
	})
}

// Lacking returns the shards of which this node holds no state yet. It must serve no client meanwhile.
func (s *Set) Lacking() []uint64 { return s.Layout().lacking() }

func (l *Layout) lacking() (shards []uint64) {
	for id, d := range l.Shards {
		if !d.Shape().HasShape() {
			shards = append(shards, id)
		}
	}
	slices.Sort(shards)
	return shards
}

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

// giveShape gives one of the cluster's first shards its descriptor if this node leads it; Activate does
// that for the others. It reports whether the shard has one, and a leader.
func (s *Set) giveShape(ctx context.Context, d *shard.Data, state *system.State) (ready bool, err error) {
	r := d.Replica()
	leader, serving := r.Leader().ReplicaID, r.Serving() != 0
	if d.Shape().HasShape() {
		return serving || leader != 0 && leader != r.ReplicaID(), nil
	}
	if !serving || !state.Initial(r.ShardID()) || !state.Active(r.ShardID()) {
		return false, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, 4*s.c.Election, raft.ErrTimeout)
	defer cancel()
	// The revision comes first: no node serves clients before the shard has its shape.
	if rev := state.Cluster.FirstRevision; rev > 0 {
		err = d.SweepTo(ctx, rev)
	}
	if err == nil {
		err = d.GiveShape(ctx, shard.Shape{Ordered: state.Order.Begun, Owned: state.Map.Owned(r.ShardID())})
	}
	if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrNotApplied) || errors.Is(err, raft.ErrTimeout) {
		err = nil // the next pass retries
	}
	return false, err
}

package replicas

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// maxRetention bounds how long a backup or a streamed read keeps an obsolete replica.
const maxRetention = 10 * time.Minute

// maxWipes bounds the replicas that are wiped concurrently. They share flushes: one at a time, a slow disk
// would delete replicas more slowly than reshards retire them.
const maxWipes = 16

// wipeLoop stops and wipes the replicas that are no longer needed, including those that a crash left behind.
func (s *Set) wipeLoop(ctx context.Context) {
	obsoleteSince := make(map[uint64]time.Time)
	for ctx.Err() == nil {
		changed := s.Changes()
		state, newState := s.c.State()
		pending, err := s.wipeDue(ctx, state, obsoleteSince)
		if err != nil && ctx.Err() == nil {
			s.c.Log.Warn("cannot delete an obsolete replica; retrying", slog.Any("error", err))
		}
		var again <-chan time.Time
		if pending || err != nil {
			again = time.After(s.c.Election)
		}
		select {
		case <-changed:
		case <-newState:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// wipeDue wipes the stored replicas that are obsolete and no longer in use. obsoleteSince holds, by shard,
// when a replica that is still in use became obsolete. pending reports whether there is such a replica.
func (s *Set) wipeDue(ctx context.Context, state *system.State, obsoleteSince map[uint64]time.Time) (pending bool, err error) {
	stored, err := s.c.Host.Stored()
	if err != nil {
		return false, err
	}
	var g errgroup.Group
	g.SetLimit(maxWipes)
	for _, id := range slices.Sorted(maps.Keys(stored)) {
		switch {
		case state.Aborted(id): // it never served
		case !s.obsolete(state, id, stored[id]):
			continue
		case s.lingers(id, obsoleteSince):
			pending = true
			continue
		}
		delete(obsoleteSince, id)
		g.Go(func() error { return s.wipe(ctx, id, stored[id]) })
	}
	return pending, g.Wait()
}

// obsolete reports whether a replica will never be needed again: its group has removed it, or its shard is
// retired and this node's own replicas of the descendants are active. Until they are, the retired shard may
// be the only copy that recovery can use.
func (s *Set) obsolete(state *system.State, shardID, replicaID uint64) bool {
	layout := s.Layout()
	if layout.Shards[shardID] != nil {
		return false
	}
	if state.Dropped(shardID, replicaID) {
		return true
	}
	_, retired := layout.State.Retired[shardID]
	descendants, known := state.Descendants(shardID)
	return retired && known && !slices.ContainsFunc(descendants, func(id uint64) bool {
		d := s.Get(id)
		return state.ReplicaOf(id, s.c.Self) != 0 && (d == nil || !d.Descriptor().HasDescriptor())
	})
}

// wipe stops and deletes a replica, unless the node is stopping.
func (s *Set) wipe(ctx context.Context, shardID, replicaID uint64) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := s.stopReplica(shardID); err != nil {
		return err
	}
	if err := s.c.Host.Wipe(ctx, shardID, replicaID); err != nil {
		return err
	}
	s.c.Log.Info("deleted an obsolete replica", slog.Uint64("shard", shardID), slog.Uint64("replica", replicaID))
	s.notify() // the shard's next replica may be waiting
	return nil
}

// lingers reports whether requests may still use an obsolete replica.
func (s *Set) lingers(shardID uint64, obsoleteSince map[uint64]time.Time) bool {
	d := s.Get(shardID)
	if d == nil {
		return false
	}
	if obsoleteSince[shardID].IsZero() {
		obsoleteSince[shardID] = time.Now()
	}
	age := time.Since(obsoleteSince[shardID])
	return age < s.c.Linger || d.Retained() && age < maxRetention
}

// stopReplica stops a replica, if it runs.
func (s *Set) stopReplica(shardID uint64) error {
	s.mu.lock()
	d := s.Get(shardID)
	if d != nil {
		running := maps.Clone(s.Running())
		delete(running, shardID)
		s.running.Store(&running)
		addCounters(&s.stopped, d)
	}
	s.mu.unlock()
	if d == nil {
		return nil
	}
	err := s.c.Host.Stop(d.Replica())
	d.Discard()
	return err
}

// Counters returns the statistics that only grow, summed over all replicas that have run.
func (s *Set) Counters() mvcc.Stats {
	s.mu.lock()
	defer s.mu.unlock()
	sum := s.stopped
	for _, d := range s.Running() {
		addCounters(&sum, d)
	}
	return sum
}

func addCounters(sum *mvcc.Stats, d *shard.Data) {
	s := d.Store().Stats()
	sum.Puts += s.Puts
	sum.Deletes += s.Deletes
	sum.LeaseDeletes += s.LeaseDeletes
	sum.Ranges += s.Ranges
	sum.Txns += s.Txns
	sum.PutBytes += s.PutBytes
	sum.PhysicallyCompacted += s.PhysicallyCompacted
}

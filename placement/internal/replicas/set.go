package replicas

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/layout"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Config describes the node that a Set belongs to.
type Config struct {
	// Host runs the replicas.
	Host *raft.Host
	// State returns the node's latest system state, and a channel that is closed when it changes.
	State func() (*system.State, <-chan struct{})
	// Self is the node's member ID.
	Self uint64
	// First maps replica IDs to nodes for the shards that the cluster was created with. It is empty on
	// a node that joined later.
	First map[uint64]uint64
	// HostID returns the NodeHostID of a node's data host.
	HostID func(node uint64) string
	// Oracle and Observer are passed to each replica.
	Oracle   raft.Oracle
	Observer shard.Observer
	// Election is Raft's election timeout.
	Election time.Duration
	// Linger is how long a removed replica, or that of a retired shard, keeps running, so that requests in flight
	// learn their outcome.
	Linger time.Duration
	// Fail is called with an error after which the node must stop.
	Fail func(error)
	Log  *slog.Logger
}

// Set is the data replicas of one node. Its methods are safe for concurrent use.
type Set struct {
	c Config
	// running holds an immutable map of the started replicas by shard ID.
	running atomic.Pointer[map[uint64]*shard.Data]
	// layout is nil until Start.
	layout atomic.Pointer[layout.Layout]
	// servedAll says that AwaitServing has found all of the node's shards in the layout.
	servedAll atomic.Bool

	// reduced is set from the withdrawal of a replica until the layout has every shard again. It changes under mu.
	reduced atomic.Bool

	// changed is closed, and replaced, when a replica starts or reaches a new phase, or the layout changes.
	changed atomic.Pointer[chan struct{}]

	life *lifetime.Lifetime

	// mu orders changes of running and layout, and protects the fields below.
	mu     slowMutex
	others shard.OtherShards
	// bypassed is the argument of the last Bypass.
	bypassed map[uint64]layout.Reason
	// stopped sums the counters of the replicas that were stopped.
	stopped mvcc.Stats
	// awaitedEpoch is the latest map whose targets the node has waited for, at most until awaitedUntil.
	awaitedEpoch uint64
	awaitedUntil time.Time
}

// slowMutex is a mutex that may be held while a replica starts. It is a channel because simulated time
// stands still while a goroutine waits for a sync.Mutex.
type slowMutex chan struct{}

func (m slowMutex) lock()   { m <- struct{}{} }
func (m slowMutex) unlock() { <-m }

// New returns an empty set.
func New(c Config) *Set {
	s := &Set{c: c, life: lifetime.New(context.Background()), mu: make(slowMutex, 1)}
	s.running.Store(&map[uint64]*shard.Data{})
	s.changed.Store(new(make(chan struct{})))
	return s
}

// Start starts the replicas that the records assign to this node, and follows the records from then
// on. The cluster must exist. A second call does nothing.
func (s *Set) Start() error {
	if s.Layout() != nil {
		return nil
	}
	if _, err := s.reconcile(); err != nil {
		return err
	}
	s.life.Go(s.follow)
	s.life.Go(s.wipeLoop)
	s.life.Go(s.descriptorLoop)
	return nil
}

func (s *Set) follow(ctx context.Context) {
	for ctx.Err() == nil {
		changed := s.Changes()
		newState, err := s.reconcile()
		if err != nil {
			s.c.Fail(err)
			return
		}
		select {
		case <-changed:
		case <-newState:
		case <-ctx.Done():
		}
	}
}

// Changes returns a channel that is closed when a replica starts or reaches a new phase of a reshard, or
// the layout changes.
func (s *Set) Changes() <-chan struct{} { return *s.changed.Load() }

func (s *Set) notify() { close(*s.changed.Swap(new(make(chan struct{})))) }

// Connect tells present and future replicas how to reach other shards.
func (s *Set) Connect(others shard.OtherShards) {
	s.mu.lock()
	defer s.mu.unlock()
	s.others = others
	for _, d := range s.Running() {
		d.Connect(others)
	}
}

// Running returns all started replicas by shard ID, whether or not they serve. The map must not be
// changed.
func (s *Set) Running() map[uint64]*shard.Data { return *s.running.Load() }

// Get returns the started replica of a shard, or nil.
func (s *Set) Get(shardID uint64) *shard.Data { return s.Running()[shardID] }

// reconcile starts the replicas that are missing and updates the layout. It returns a channel that is
// closed when the system state changes.
func (s *Set) reconcile() (newState <-chan struct{}, err error) {
	s.mu.lock()
	defer s.mu.unlock()
	// The state is read under the lock, so that it is never older than the reason for which a replica was stopped.
	state, newState := s.c.State()
	for _, id := range slices.Sorted(maps.Keys(state.Shards)) {
		if s.Get(id) != nil {
			continue
		}
		if err := s.startLocked(state, state.Shards[id]); err != nil {
			return nil, fmt.Errorf("start replica: %w", err)
		}
	}
	s.publishLocked(state)
	return newState, nil
}

// startLocked starts this node's replica of a shard, if it has one. s.mu must be held.
func (s *Set) startLocked(state *system.State, h system.ShardRecord) error {
	replicaID := state.ReplicaOf(h.ID, s.c.Self)
	born := s.c.First
	if h.Born != nil {
		born = h.Born
	}
	if born[replicaID] != s.c.Self {
		born = nil // the replica joins, which it can once the shard is active
	}
	if replicaID == 0 || born == nil && h.Filling {
		return nil
	}
	// A former replica of the shard is wiped first. A later one shows that a crash has rolled this state back.
	stored, err := s.c.Host.Stored()
	if other, ok := stored[h.ID]; err != nil || ok && other != replicaID {
		return err
	}
	members := make(map[uint64]string)
	for id, node := range born {
		members[id] = s.c.HostID(node)
	}
	d, err := shard.Start(s.c.Host, shard.DataConfig{
		ShardID: h.ID, ReplicaID: replicaID, Members: members, Oracle: s.c.Oracle, Observer: s.c.Observer, Changed: s.notify,
	})
	if err != nil {
		return err
	}
	if s.others != nil {
		d.Connect(s.others)
	}
	running := maps.Clone(s.Running())
	running[h.ID] = d
	s.running.Store(&running)
	s.notify()
	return nil
}

// Close stops all replicas and closes the host.
func (s *Set) Close() {
	s.life.Stop()
	s.c.Host.Close()
	for _, d := range s.Running() {
		d.Close()
	}
}

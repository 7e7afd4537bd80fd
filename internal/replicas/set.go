package replicas

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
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
	// Linger is how long the replica of a retired shard keeps running, so that requests in flight
	// learn their outcome.
	Linger time.Duration
	// Fail is told of an error after which the node must stop.
	Fail func(error)
	Log  *slog.Logger
}

// Set is the data replicas of one node. Its methods are safe for concurrent use.
type Set struct {
	c Config
	// running holds an immutable map of the started replicas by shard ID.
	running atomic.Pointer[map[uint64]*shard.Data]
	// layout is nil until Start.
	layout atomic.Pointer[Layout]

	stop context.CancelFunc
	wg   sync.WaitGroup

	// mu orders changes of running and layout, and protects others.
	mu     sync.Mutex
	others shard.OtherShards
}

// New returns an empty set.
func New(c Config) *Set {
	s := &Set{c: c, stop: func() {}}
	s.running.Store(&map[uint64]*shard.Data{})
	return s
}

// Start starts the replicas that the records assign to this node. The cluster must exist. A second
// call does nothing.
func (s *Set) Start() error {
	if s.Layout() != nil {
		return nil
	}
	state, _ := s.c.State()
	return s.reconcile(state)
}

// Connect tells present and future replicas how to reach other shards.
func (s *Set) Connect(others shard.OtherShards) {
	s.mu.Lock()
	defer s.mu.Unlock()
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

// reconcile starts the replicas that are missing and updates the layout.
func (s *Set) reconcile(state *system.State) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(state.Shards)) {
		if s.Get(id) != nil {
			continue
		}
		if err := s.startLocked(state, state.Shards[id]); err != nil {
			return fmt.Errorf("start replica: %w", err)
		}
	}
	s.publishLocked(state)
	return nil
}

// startLocked starts this node's replica of a shard, if it has one. s.mu must be held.
func (s *Set) startLocked(state *system.State, h system.ShardRecord) error {
	replicaID := state.ReplicaOf(h.ID, s.c.Self)
	if replicaID == 0 {
		return nil
	}
	members := make(map[uint64]string)
	for id, node := range s.c.First {
		members[id] = s.c.HostID(node)
	}
	d, err := shard.Start(s.c.Host, shard.DataConfig{
		ShardID: h.ID, ReplicaID: replicaID, Members: members, Oracle: s.c.Oracle, Observer: s.c.Observer,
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
	return nil
}

// Close stops all replicas and closes the host.
func (s *Set) Close() {
	s.stop()
	s.wg.Wait()
	s.c.Host.Close()
	for _, d := range s.Running() {
		d.Close()
	}
}

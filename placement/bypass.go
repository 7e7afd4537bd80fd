package placement

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/leadership"
	"github.com/latchkey-db/latchkey/router/layout"
	"github.com/latchkey-db/latchkey/system"
)

// bypassRounds is how often per election timeout the bypasser acts. It counts rounds instead of reading the clock, so that
// a suspended process draws no conclusion from old reports.
const bypassRounds = 8

// bypasser decides which local replicas the node bypasses, and why: for a slow disk, because they are stuck (bypass_stuck.go),
// or for a full disk (bypass_full.go). One goroutine owns it. See docs/design/remote-shards.md.
type bypasser struct {
	*Service
	level diskspace.Level
	// slow has the shards with a quorum of disks that are much faster than this node's.
	slow map[uint64]bool
	// withdrawals are the replicas that are out of the layout, by shard ID.
	withdrawals map[uint64]*withdrawal
	// lags track the progress of the other replicas, by shard ID.
	lags map[uint64]lag
	// owed has, by shard ID, the index with which a replica has caught up after its start, a pause or a snapshot.
	owed map[uint64]uint64
	// bypassed and paused are the decisions that are in effect.
	bypassed map[uint64]layout.Reason
	paused   map[uint64]bool
}

// withdrawal is the state of a replica that serves no requests. It is about to pause, paused, or catching up.
type withdrawal struct {
	reason layout.Reason
	paused bool
	// drained counts the rounds since leader last changed, in which the requests in flight could finish.
	leader  raft.Leader
	drained int
	// needed counts the rounds for which the shard has needed the paused replica.
	needed int
}

// StartBypasses bypasses and pauses replicas as needed, until ctx ends. The replicas must not have been started, so that
// they can start paused.
func (s *Service) StartBypasses(ctx context.Context) {
	b := &bypasser{
		Service: s, level: s.space(), slow: make(map[uint64]bool),
		withdrawals: make(map[uint64]*withdrawal), lags: make(map[uint64]lag), owed: make(map[uint64]uint64),
	}
	state := s.node.Cluster.State()
	for id := range state.Shards {
		// There are no reports yet, and catching up until the first one could take the last free bytes.
		if b.exhausted() && b.stores(state, id) && leadership.Majority(state.StoringNodes(id), func(node uint64) bool { return node != s.c.Self }) {
			b.withdrawals[id] = &withdrawal{reason: layout.FullDisk, paused: true}
		}
	}
	s.recovering.Store(len(b.withdrawals) > 0)
	b.apply()
	s.c.Go(func() { periodic.Run(ctx, s.c.Election/bypassRounds, b.round) })
}

func (b *bypasser) round() {
	if level := b.space(); level != b.level {
		b.level = level
		b.reportNow()
	}
	state := b.node.Cluster.State()
	maps.DeleteFunc(b.withdrawals, func(id uint64, _ *withdrawal) bool { return !b.stores(state, id) })
	maps.DeleteFunc(b.lags, func(id uint64, _ lag) bool { return !b.stores(state, id) })
	maps.DeleteFunc(b.owed, func(id, _ uint64) bool { return !b.stores(state, id) })
	b.findSlow()
	recovering := false
	for id, d := range b.replicas.Running() {
		if !b.stores(state, id) {
			continue
		}
		if b.exhausted() || b.withdrawals[id] != nil {
			b.advance(d.Replica(), state.StoringNodes(id))
		}
		b.withdrawIfStuck(state, d.Replica())
		if behind := b.owes(d.Replica()); behind && b.withdrawals[id] != nil {
			recovering = true
		}
	}
	b.recovering.Store(recovering)
	b.apply()
}

func (b *bypasser) stores(state *system.State, shardID uint64) bool {
	return state.Active(shardID) && state.ReplicaOf(shardID, b.c.Self) != 0
}

func (b *bypasser) roundsIn(d time.Duration) int { return int(d * bypassRounds / b.c.Election) }

// reaches reports whether a node is this one or responds.
func (b *bypasser) reaches(node uint64) bool {
	_, ok := b.node.RoundTrip(node)
	return node == b.c.Self || ok
}

// findSlow updates b.slow from the disk's detector. See docs/design/slow-disks.md.
func (b *bypasser) findSlow() {
	clear(b.slow)
	if !b.DiskSlow() {
		return
	}
	for id := range b.replicas.Groups() {
		if b.disk.FastQuorum(b.c.Roster.VotersOf(id)) != nil {
			b.slow[id] = true
		}
	}
}

// apply puts the decisions into effect. A withdrawal takes precedence over a slow disk.
func (b *bypasser) apply() {
	bypassed, paused := make(map[uint64]layout.Reason), make(map[uint64]bool)
	for id := range b.slow {
		bypassed[id] = layout.SlowDisk
	}
	for id, x := range b.withdrawals {
		bypassed[id] = x.reason
		if x.paused {
			paused[id] = true
		}
	}
	if !maps.Equal(paused, b.paused) {
		b.paused = paused
		b.node.DataHost.Pause(paused)
		b.c.Log.Info("the replicas that are paused for lack of disk space have changed", slog.Any("paused_shards", slices.Sorted(maps.Keys(paused))))
	}
	if !maps.Equal(bypassed, b.bypassed) {
		b.bypassed = bypassed
		b.replicas.Bypass(bypassed)
	}
}

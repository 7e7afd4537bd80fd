package member

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/internal/placement/leadership"
)

func (m *Member) newSpreader() *leadership.Spreader {
	return leadership.NewSpreader(leadership.Config{
		Self: m.Roster.self, Members: m.Roster, System: m.Cluster.Replica(), Data: m.Replicas.Groups,
		State: m.Cluster.State, Reported: func(shardID uint64) uint64 {
			report, _ := m.Board.Shard(shardID)
			return report.Node
		},
		Applied: m.applied, Slow: m.peerSlow, Release: m.Cluster.Release, Election: m.c.Election, Log: m.log,
	})
}

// startLeading starts leader balancing, fast failover and the slow-disk policy.
func (m *Member) startLeading() {
	if m.c.Hooks.ManualLeaders {
		return
	}
	m.spreader.Start()
	m.succession.Start(m.candidates())
	m.background.Go(func() { m.followLayout(m.ctx) })
	m.background.Go(func() { m.watchDisk(m.ctx) })
}

// followLayout keeps fast failover in step with the shards that serve, until ctx ends.
func (m *Member) followLayout(ctx context.Context) {
	for ctx.Err() == nil {
		layout := m.Replicas.Layout()
		m.succession.Follow(m.candidates())
		select {
		case <-layout.Current.Done():
		case <-ctx.Done():
		}
	}
}

// candidates returns this node's replicas of the shards that serve.
func (m *Member) candidates() []leadership.Candidate {
	all := []leadership.Candidate{m.Cluster.Replica()}
	for _, r := range m.Replicas.Groups() {
		all = append(all, r)
	}
	return all
}

// stopLeading ends what has leaders change.
func (m *Member) stopLeading() {
	m.succession.Close()
	if m.spreader != nil {
		m.spreader.Close()
	}
}

// diskStuck reports whether a write of a log hangs for longer than it takes others to miss a
// leader.
func (m *Member) diskStuck() bool { return m.logWrites.Stuck(2 * m.c.Election) }

// unfit reports whether this node must take over nothing.
func (m *Member) unfit() bool { return m.leaving.Load() || m.Roster.leaving() || m.diskStuck() }

// MoveLeaders transfers this node's leaderships to another, and reports whether that took over the system shard.
func (m *Member) MoveLeaders(ctx context.Context, node uint64) bool {
	return m.spreader.Move(ctx, node)
}

// Leave transfers this node's leaderships before it stops, and declines new ones.
func (m *Member) Leave(ctx context.Context) {
	m.leaving.Store(true)
	m.stopLeading()
	if m.spreader != nil {
		m.spreader.Drain(ctx)
	}
}

// handOverWhenLeaving hands over what this node leads while it is being removed, until ctx ends.
func (m *Member) handOverWhenLeaving(ctx context.Context) {
	for {
		_, changed := m.Cluster.Changes()
		var again <-chan time.Time
		if m.Roster.leaving() {
			m.spreader.Drain(ctx)
			again = time.After(m.c.Election) // what could not be handed over is tried again
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
			return
		}
	}
}

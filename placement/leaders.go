package placement

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/leadership"
	"github.com/latchkey-db/latchkey/router/peercall"
)

func (s *Service) newPolicy() *leadership.Policy {
	return leadership.NewPolicy(leadership.Config{
		Self: s.c.Self, Members: s.c.Roster, System: s.node.Cluster.Replica(), Data: s.replicas.Groups,
		State: s.node.Cluster.State, Reported: func(shardID uint64) uint64 {
			report, _ := s.c.Board.Shard(shardID)
			return report.Node
		},
		Measure: (&monitor{Service: s}).round, Health: s.conditionOf, FastQuorum: s.fastQuorum,
		Applied: s.node.Applied, TakeOver: s.askToTakeOver, Release: s.node.Cluster.Release,
		Election: s.c.Election, Reschedule: s.c.Reschedule, Go: s.c.Go, Log: s.c.Log,
	})
}

func (s *Service) fastQuorum(voters []uint64) []uint64 {
	if fast := s.disk.FastQuorum(voters); fast != nil {
		return fast
	}
	return s.links.FastQuorum(voters)
}

// takeover is a leader's request that a node campaign for its shard. The term makes a late or duplicate request harmless.
type takeover struct {
	shardID uint64
	from    raft.Leader
}

var takeOverMethod = peercall.Shard.Declare(61, "TakeOver", peercall.AnyNode, func(w *peercall.Wire, t *takeover) {
	w.Uint(&t.shardID)
	w.Uint(&t.from.ReplicaID)
	w.Uint(&t.from.Term)
}, peercall.Nothing)

func (s *Service) askToTakeOver(ctx context.Context, node, shardID uint64, from raft.Leader) {
	ctx, cancel := context.WithTimeout(ctx, s.c.Timeout)
	defer cancel()
	_, _ = takeOverMethod.Call(ctx, s.node.Network, node, takeover{shardID, from}) // a later round retries
}

func (s *Service) takeOver(_ context.Context, t takeover) (peercall.None, error) {
	for _, r := range s.candidates() {
		if r.ShardID() == t.shardID && r.Leader() == t.from && !s.Unfit() && !s.condition().Impaired() {
			r.Campaign(t.from.ReplicaID)
		}
	}
	return peercall.None{}, nil
}

// startLeading starts the leader policy and fast failover.
func (s *Service) startLeading(ctx context.Context) {
	if s.c.ManualLeaders {
		return
	}
	s.policy.Start(ctx)
	s.Elector.Follow(s.candidates())
	s.c.Go(func() { s.followLayout(ctx) })
}

// Unfit reports whether this node must take over nothing.
func (s *Service) Unfit() bool { return s.leaving.Load() || s.c.Roster.Leaving() || s.c.DiskStuck() }

// MoveLeaders transfers this node's leaderships to another, and reports whether that took over the system shard.
// It may be called after Connect.
func (s *Service) MoveLeaders(ctx context.Context, node uint64) bool {
	return s.policy.Move(ctx, node)
}

// Leave transfers this node's leaderships before it stops, and declines new ones.
func (s *Service) Leave(ctx context.Context) {
	s.leaving.Store(true)
	s.Close()
	s.DrainLeaders(ctx)
}

// DrainLeaders transfers this node's leaderships to any other nodes.
func (s *Service) DrainLeaders(ctx context.Context) {
	if s.policy != nil {
		s.policy.Drain(ctx)
	}
}

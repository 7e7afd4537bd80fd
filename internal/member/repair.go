package member

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/member/repair"
	"github.com/latchkey-db/latchkey/internal/placement/shardmap"
	"github.com/latchkey-db/latchkey/system"
)

var errOtherCluster = errors.New("the damaged data belongs to another cluster; to join this one, empty the data directory")

// checkRepair checks that a silent member may give up its data. A connection is no proof of a quorum, because a damaged
// peer opens its port before its logs.
func (s Service) checkRepair(ctx context.Context, state *system.State, old uint64) error {
	if err := repair.CheckCluster(state, old); err != nil || old == 0 {
		return err
	}
	var g errgroup.Group
	for id := range state.Shards {
		if state.ReplicaOf(id, old) == 0 {
			continue
		}
		g.Go(func() error {
			if err := s.member.Router.ConfirmShard(ctx, id); err != nil { // silence is counted only after the router has started
				return fmt.Errorf("shard %d has not confirmed a quorum without the damaged node: %s", id, err.Error())
			}
			return nil
		})
	}
	return g.Wait()
}

// CheckDispensable checks that this member can stop for a repair: no replica of its shards is in transit, and they keep their quorums.
func (m *Member) CheckDispensable(ctx context.Context) error {
	s, self := m.Service(true), m.Roster.self
	return s.judged(ctx, anyVersion, func(state *system.State) error {
		if !state.AdmitsNodes() {
			return system.ErrVersionForEntry
		}
		for _, n := range state.SortedNodes() {
			if n.Leaving {
				return fmt.Errorf("%s is still leaving", nameOf(n))
			}
		}
		rules := s.rules(ctx, state)
		for _, g := range m.groups() {
			record := state.Shard(g.ShardID())
			have, err := g.Members(ctx)
			if err != nil {
				return fmt.Errorf("read the members of shard %d: %w", g.ShardID(), err)
			}
			others := 0
			for replica := range have.Voters {
				if node := record.Replicas[replica]; node != self && rules.reached(node, true) {
					others++
				}
			}
			if others < majority(len(have.Voters)) {
				return fmt.Errorf("shard %d has no quorum without this node", g.ShardID())
			}
			if g.ShardID() != shardmap.SystemShard && record.Joining != 0 {
				return fmt.Errorf("a replica of shard %d is moving", g.ShardID())
			}
		}
		return repair.CheckCluster(state, self)
	})
}

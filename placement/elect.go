package placement

import (
	"context"
	"maps"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/leadership"
	"github.com/latchkey-db/latchkey/router/remote"
)

func (s *Service) newElector() *leadership.Elector {
	return leadership.NewElector(leadership.ElectorConfig{
		Self: s.c.Self, Members: s.c.Roster, Heartbeat: s.c.Heartbeat, Election: s.c.Election,
		Leaderless: s.leaderless, Poll: s.poll,
		Misses: func(ctx context.Context, node, missing uint64) (bool, error) {
			return remote.Missed(ctx, s.node.Network, node, missing)
		},
	})
}

// leaderless is leadership.ElectorConfig.Leaderless.
func (s *Service) leaderless() map[uint64]raft.Electorate {
	shards := s.node.SystemHost.LeaderlessShards()
	maps.Copy(shards, s.node.DataHost.LeaderlessShards())
	for shardID, electorate := range shards {
		for i, replicaID := range electorate.Voters {
			electorate.Voters[i] = s.c.Roster.NodeOf(shardID, replicaID)
		}
	}
	return shards
}

// poll is leadership.ElectorConfig.Poll.
func (s *Service) poll(ctx context.Context, node uint64, polls []raft.Poll) (map[uint64]raft.Standing, error) {
	if node == s.c.Self {
		return s.ServePolls(polls), nil
	}
	return remote.Poll(ctx, s.node.Network, node, polls)
}

// ServePolls is remote.Server.Poll.
func (s *Service) ServePolls(polls []raft.Poll) map[uint64]raft.Standing {
	standings := s.node.SystemHost.ServePolls(polls)
	maps.Copy(standings, s.node.DataHost.ServePolls(polls))
	return standings
}

// followLayout keeps the replicas that take part in failover in step with the layout, until ctx ends.
func (s *Service) followLayout(ctx context.Context) {
	for ctx.Err() == nil {
		layout := s.replicas.Layout()
		s.Elector.Follow(s.candidates())
		select {
		case <-layout.Current.Done():
		case <-ctx.Done():
		}
	}
}

// candidates returns this node's replicas of the shards that serve.
func (s *Service) candidates() []leadership.Candidate {
	all := []leadership.Candidate{s.node.Cluster.Replica()}
	for _, r := range s.replicas.Groups() {
		all = append(all, r)
	}
	return all
}

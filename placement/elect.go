package placement

import (
	"context"
	"maps"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/leadership"
	"github.com/latchkey-db/latchkey/router/peercall"
)

// The responses to these methods can only start a campaign, which Raft decides.
var (
	// missedMethod asks a node whether it considers another node a leader, but has not heard from it for an election timeout.
	missedMethod = peercall.Node.Declare(28, "Missed", peercall.AnyNode, (*peercall.Wire).Uint[uint64], (*peercall.Wire).Bool)
	// pollMethod carries the polls of a starting node. The response is keyed by shard ID.
	pollMethod = peercall.Node.Declare(130, "Poll", peercall.AnyNode, pollsFields, standingsFields)
)

func pollsFields(w *peercall.Wire, polls *[]raft.Poll) {
	w.List(polls, func(w *peercall.Wire, p *raft.Poll) {
		w.Uint(&p.ShardID)
		w.Uint(&p.Nominate)
		w.Uint(&p.Membership)
	})
}

func standingsFields(w *peercall.Wire, standings *map[uint64]raft.Standing) {
	w.Map(standings, func(w *peercall.Wire, s *raft.Standing) {
		w.Bool(&s.Idle)
		w.Uint(&s.Term)
		w.Uint(&s.LogTerm)
		w.Uint(&s.LogIndex)
	})
}

// serveElections serves the electors of other nodes.
func (s *Service) serveElections() {
	s.node.Calls.Serve(missedMethod, func(_ context.Context, node uint64) (bool, error) { return s.Elector.Misses(node), nil })
	s.node.Calls.Serve(pollMethod, func(_ context.Context, polls []raft.Poll) (map[uint64]raft.Standing, error) {
		return s.servePolls(polls), nil
	})
}

func (s *Service) newElector() *leadership.Elector {
	return leadership.NewElector(leadership.ElectorConfig{
		Self: s.c.Self, Members: s.c.Roster, Heartbeat: s.c.Heartbeat, Election: s.c.Election,
		Leaderless: s.leaderless, Poll: s.Poll,
		Misses: func(ctx context.Context, node, missing uint64) (bool, error) {
			return missedMethod.Call(ctx, s.node.Network, node, missing)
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

// Poll is leadership.ElectorConfig.Poll.
func (s *Service) Poll(ctx context.Context, node uint64, polls []raft.Poll) (map[uint64]raft.Standing, error) {
	if node == s.c.Self {
		return s.servePolls(polls), nil
	}
	return pollMethod.Call(ctx, s.node.Network, node, polls)
}

// servePolls is raft.Host.ServePolls for all shards.
func (s *Service) servePolls(polls []raft.Poll) map[uint64]raft.Standing {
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

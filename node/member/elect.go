package member

import (
	"context"
	"maps"
	"sync"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/member/startup"
	"github.com/latchkey-db/latchkey/router/remote"
)

// electLeaders gets leaders elected for the local shards that have none, until stop is called.
func (m *Member) electLeaders(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var electing sync.WaitGroup
	electing.Go(func() {
		startup.Elect(ctx, startup.Config{Leaderless: m.leaderless, Poll: m.poll, Timeout: m.c.Election})
	})
	return func() {
		cancel()
		electing.Wait()
	}
}

// leaderless is startup.Config.Leaderless.
func (m *Member) leaderless() map[uint64]raft.Electorate {
	shards := m.SystemHost.LeaderlessShards()
	maps.Copy(shards, m.DataHost.LeaderlessShards())
	for shardID, electorate := range shards {
		for i, replicaID := range electorate.Voters {
			electorate.Voters[i] = m.Roster.NodeOf(shardID, replicaID)
		}
	}
	return shards
}

// poll is startup.Config.Poll.
func (m *Member) poll(ctx context.Context, node uint64, polls []raft.Poll) (map[uint64]raft.Standing, error) {
	if node == m.Roster.self {
		return m.servePolls(polls), nil
	}
	return remote.Poll(ctx, m.Network, node, polls)
}

// servePolls is remote.Server.Poll.
func (m *Member) servePolls(polls []raft.Poll) map[uint64]raft.Standing {
	standings := m.SystemHost.ServePolls(polls)
	maps.Copy(standings, m.DataHost.ServePolls(polls))
	return standings
}

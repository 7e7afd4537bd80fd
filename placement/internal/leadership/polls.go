package leadership

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
)

const (
	// pollInterval is the time between two polls of one node.
	pollInterval = 25 * time.Millisecond
	// grace is how long an idle majority waits for a missing voter, which may be the leader.
	// An idle response also expires after this time.
	grace = 300 * time.Millisecond
)

// response is the result of one poll.
type response struct {
	// standings is by shard ID, and empty if the poll failed.
	standings map[uint64]raft.Standing
	received  time.Time
}

// pollVoters polls the voters of the leaderless shards. It skips a node with a poll in flight, so that a silent node
// delays no other.
func (e *Elector) pollVoters(ctx context.Context) {
	shards := e.c.Leaderless()
	e.mu.Lock()
	defer e.mu.Unlock()
	for node, polls := range e.pollsLocked(shards) {
		if node != 0 && !e.polling[node] {
			e.polling[node] = e.life.Go(func(context.Context) { e.poll(ctx, node, polls) })
		}
	}
}

// pollsLocked returns the next polls for each node, with the nominations that are due. e.mu must be held.
func (e *Elector) pollsLocked(shards map[uint64]raft.Electorate) map[uint64][]raft.Poll {
	polls, idleSince := make(map[uint64][]raft.Poll), make(map[uint64]time.Time)
	for shardID, electorate := range shards {
		if len(electorate.Voters) < 2 {
			continue // a sole voter campaigns by itself
		}
		v, nominee := e.polledLocked(shardID, electorate.Voters), uint64(0)
		if candidates := v.candidates(); len(candidates) > 0 {
			since, seen := e.idleSince[shardID]
			if !seen {
				since = time.Now()
			}
			idleSince[shardID] = since
			if len(candidates) == len(v.voters) || time.Since(since) >= grace {
				nominee = candidates[0]
			}
		}
		for _, node := range v.voters {
			poll := raft.Poll{ShardID: shardID, Membership: electorate.Membership}
			if node == nominee {
				poll.Nominate = v.term()
			}
			polls[node] = append(polls[node], poll)
		}
	}
	e.idleSince = idleSince
	return polls
}

// polledLocked returns the evidence on a shard from the responses that have not expired. e.mu must be held.
func (e *Elector) polledLocked(shardID uint64, voters []uint64) vacancy {
	v := vacancy{shardID: shardID, voters: voters, standings: make(map[uint64]raft.Standing)}
	for _, node := range voters {
		latest := e.responses[node]
		if standing, ok := latest.standings[shardID]; ok && (!standing.Idle || time.Since(latest.received) < grace) {
			v.standings[node] = standing
		}
	}
	return v
}

func (e *Elector) poll(ctx context.Context, node uint64, polls []raft.Poll) {
	ctx, cancel := context.WithTimeout(ctx, e.c.Election)
	defer cancel()
	standings, err := e.c.Poll(ctx, node, polls)
	if err != nil {
		standings = nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.responses[node] = response{standings: standings, received: time.Now()}
	delete(e.polling, node)
}

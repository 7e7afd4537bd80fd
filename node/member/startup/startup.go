// Package startup gets leaders elected while a node starts, without waiting for Raft's timers.
// See docs/design/startup.md.
package startup

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
)

const (
	// pollInterval is the pause between two polls of one node.
	pollInterval = 25 * time.Millisecond
	// grace is how long an idle majority waits for a missing voter, which may be the leader.
	// An idle response also expires after this time.
	grace = 300 * time.Millisecond
)

// Config connects Elect to a node.
type Config struct {
	// Leaderless returns the voters' nodes for each local shard without a known leader. All nodes list them in one order.
	// A voter on an unknown node is 0.
	Leaderless func() map[uint64]raft.Electorate
	// Poll calls raft.Host.ServePolls on a node, which may be this one.
	Poll func(ctx context.Context, node uint64, polls []raft.Poll) (map[uint64]raft.Standing, error)
	// Timeout bounds a call of Poll.
	Timeout time.Duration
}

// response is the result of one poll.
type response struct {
	// standings is by shard ID, and empty if the poll failed.
	standings map[uint64]raft.Standing
	received  time.Time
}

// poller is the state of one call of Elect.
type poller struct {
	Config

	calls sync.WaitGroup

	// mu protects the fields below.
	mu sync.Mutex
	// inFlight has the nodes whose poll has not returned.
	inFlight map[uint64]bool
	// latest has each node's latest response.
	latest map[uint64]response
	// idleSince is when each shard was first seen with an idle majority.
	idleSince map[uint64]time.Time
}

// Elect polls the voters of leaderless shards and nominates candidates, until ctx ends.
func Elect(ctx context.Context, c Config) {
	p := &poller{Config: c, inFlight: make(map[uint64]bool), latest: make(map[uint64]response)}
	defer p.calls.Wait()
	for timing.Sleep(ctx, pollInterval) {
		p.round(ctx, c.Leaderless())
	}
}

// round polls each voter that has no poll in flight, so that a silent node delays no other.
func (p *poller) round(ctx context.Context, shards map[uint64]raft.Electorate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node, polls := range p.pollsLocked(shards) {
		if node != 0 && !p.inFlight[node] {
			p.inFlight[node] = true
			p.calls.Go(func() { p.poll(ctx, node, polls) })
		}
	}
}

// pollsLocked returns the next polls for each node, with the nominations that are due. p.mu must be held.
func (p *poller) pollsLocked(shards map[uint64]raft.Electorate) map[uint64][]raft.Poll {
	polls, idleSince := make(map[uint64][]raft.Poll), make(map[uint64]time.Time)
	for shardID, electorate := range shards {
		voters := electorate.Voters
		if len(voters) < 2 {
			continue // a sole voter campaigns by itself
		}
		responses := make(map[uint64]raft.Standing)
		for _, node := range voters {
			latest := p.latest[node]
			if standing, ok := latest.standings[shardID]; ok && (!standing.Idle || time.Since(latest.received) < grace) {
				responses[node] = standing
			}
		}
		nominee, term := choose(shardID, voters, responses)
		since, seen := p.idleSince[shardID]
		if !seen {
			since = time.Now()
		}
		if nominee != 0 {
			idleSince[shardID] = since
		}
		due := len(responses) == len(voters) || time.Since(since) >= grace
		for _, node := range voters {
			poll := raft.Poll{ShardID: shardID, Membership: electorate.Membership}
			if due && node == nominee {
				poll.Nominate = term
			}
			polls[node] = append(polls[node], poll)
		}
	}
	p.idleSince = idleSince
	return polls
}

func (p *poller) poll(ctx context.Context, node uint64, polls []raft.Poll) {
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	standings, err := p.Poll(ctx, node, polls)
	if err != nil {
		standings = nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.latest[node] = response{standings: standings, received: time.Now()}
	delete(p.inFlight, node)
}

// choose returns the node with the most up-to-date log, and the highest term. Both are 0 unless a majority of the voters
// has responded and every response is idle.
func choose(shardID uint64, voters []uint64, responses map[uint64]raft.Standing) (nominee, term uint64) {
	if len(responses) <= len(voters)/2 {
		return 0, 0
	}
	first := shardID % uint64(len(voters)) // spreads the leaders if the logs are equal
	var best raft.Standing
	for _, node := range slices.Concat(voters[first:], voters[:first]) {
		s, responded := responses[node]
		if !responded {
			continue
		}
		if !s.Idle {
			return 0, 0
		}
		if nominee == 0 || s.LogTerm > best.LogTerm || s.LogTerm == best.LogTerm && s.LogIndex > best.LogIndex {
			nominee, best = node, s
		}
		term = max(term, s.Term)
	}
	return nominee, term
}

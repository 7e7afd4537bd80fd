package leadership

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
)

func idle(term, logTerm, logIndex uint64) raft.Standing {
	return raft.Standing{Idle: true, Term: term, LogTerm: logTerm, LogIndex: logIndex}
}

const membership = 7

func leaderless(shardID uint64, voters ...uint64) func() map[uint64]raft.Electorate {
	return func() map[uint64]raft.Electorate {
		return map[uint64]raft.Electorate{shardID: {Membership: membership, Voters: voters}}
	}
}

// pollFor runs the elector of a starting node for a time.
func pollFor(d time.Duration, c ElectorConfig) {
	c.Heartbeat = time.Hour
	e := NewElector(c)
	defer e.Close()
	e.Start()
	time.Sleep(d)
}

func TestNomination(t *testing.T) {
	const shardID = 4
	type nomination struct {
		node, term uint64
		afterGrace bool
	}
	type byNode = map[uint64]raft.Standing
	for name, tc := range map[string]struct {
		responses byNode // the other nodes are silent
		want      nomination
	}{
		"equal logs":              {byNode{1: idle(2, 2, 9), 2: idle(2, 2, 9), 3: idle(2, 2, 9)}, nomination{2, 2, false}},
		"longest log, lower term": {byNode{1: idle(2, 2, 10), 2: idle(5, 2, 9), 3: idle(2, 2, 9)}, nomination{1, 5, false}},
		"later entry":             {byNode{1: idle(3, 2, 20), 2: idle(3, 2, 20), 3: idle(3, 3, 9)}, nomination{3, 3, false}},
		"silent voter":            {byNode{1: idle(2, 2, 9), 3: idle(2, 2, 9)}, nomination{3, 2, true}},
		"live leader":             {byNode{1: {}, 2: idle(2, 2, 9), 3: idle(2, 2, 9)}, nomination{}},
		"minority":                {byNode{1: idle(2, 2, 9)}, nomination{}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var got nomination
				var first sync.Once
				began := time.Now()
				pollFor(2*grace, ElectorConfig{
					Election:   time.Minute,
					Leaderless: leaderless(shardID, 1, 2, 3),
					Poll: func(ctx context.Context, node uint64, polls []raft.Poll) (map[uint64]raft.Standing, error) {
						if term := polls[0].Nominate; term != 0 && polls[0].Membership == membership {
							first.Do(func() { got = nomination{node, term, time.Since(began) >= grace} })
						}
						if standing, ok := tc.responses[node]; ok {
							return map[uint64]raft.Standing{shardID: standing}, nil
						}
						<-ctx.Done()
						return nil, ctx.Err()
					},
				})
				if got != tc.want {
					t.Errorf("nominated %+v, want %+v", got, tc.want)
				}
			})
		})
	}
}

func TestOldResponseNominatesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		pollFor(3*grace, ElectorConfig{
			Election:   time.Minute,
			Leaderless: leaderless(3, 1, 2, 0),
			Poll: func(ctx context.Context, node uint64, polls []raft.Poll) (map[uint64]raft.Standing, error) {
				if polls[0].Nominate != 0 {
					t.Errorf("node %d was nominated, although the other has fallen silent", node)
				}
				if node == 2 && time.Since(began) > pollInterval {
					<-ctx.Done()
				}
				return map[uint64]raft.Standing{3: idle(2, 2, 9)}, ctx.Err()
			},
		})
	})
}

// The polls are frequent, so they must not count as heartbeats. They end once the node has caught up.
func TestFailoverFollowsThePolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var polls atomic.Int64
		e := NewElector(ElectorConfig{
			Self: 20, Members: threeNodes{10, 20, 30}, Heartbeat: testBeat, Election: testElection,
			Leaderless: leaderless(3, 10, 20, 30), Misses: missesNobody,
			Poll: func(context.Context, uint64, []raft.Poll) (map[uint64]raft.Standing, error) {
				polls.Add(1)
				return map[uint64]raft.Standing{3: {}}, nil
			},
		})
		defer e.Close()
		caughtUp := e.Start()
		time.Sleep(2*testElection + pollInterval/2)
		caughtUp()
		e.Follow([]Candidate{newSeat(4, 1)})
		before := polls.Load()
		time.Sleep(testElection - testBeat/2)
		if e.Misses(10) {
			t.Error("the leader was missed before an election timeout")
		}
		time.Sleep(testBeat)
		if !e.Misses(10) {
			t.Error("the silent leader is not missed")
		}
		if after := polls.Load(); before == 0 || after != before {
			t.Errorf("%d polls while the node started, and %d afterwards", before, after-before)
		}
	})
}

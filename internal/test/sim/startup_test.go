//go:build integration

package sim

import (
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// Raft's timers alone would take at least two election timeouts.
func TestClusterStartsWithoutElectionTimeouts(t *testing.T) {
	for name, tc := range map[string]struct {
		// first start, and last follow after the delay.
		first, last []int
		delay       time.Duration
		limit       time.Duration
	}{
		"all nodes":                  {last: []int{0, 1, 2}, limit: liveElection / 2},
		"a majority":                 {last: []int{0, 2}, limit: liveElection},
		"after one has been waiting": {first: []int{0}, last: []int{1, 2}, delay: 5 * liveElection, limit: liveElection / 2},
	} {
		t.Run(name, func(t *testing.T) {
			unscripted(t, func(c *cluster) {
				// The first node has the longest log of one shard.
				c.placeAll(c.nodes[0])
				shards := c.shards()
				c.net.sever(around(1)...)
				unreplicated := c.node(1).putting(c.ctx, "b/k", "")
				time.Sleep(liveElection / 10)
				for _, n := range c.nodes {
					if err := n.die(true, c.rnd); err != nil {
						c.tb.Fatal(err)
					}
				}
				_, _ = unreplicated.wait()
				c.net.heal()
				var started errgroup.Group
				start := func(indexes []int) {
					for _, i := range indexes {
						started.Go(func() error { return c.nodes[i].restart(c.ctx) })
					}
				}
				start(tc.first)
				time.Sleep(tc.delay)
				began := time.Now()
				start(tc.last)
				for _, id := range shards {
					c.leader(c.ctx, id)
				}
				if took := time.Since(began); took > tc.limit {
					c.tb.Errorf("all shards had a leader after %v, want at most %v", took, tc.limit)
				}
				if err := started.Wait(); err != nil {
					c.tb.Fatal(err)
				}
			})
		})
	}
}

func TestStartingNodeDeposesNoLeader(t *testing.T) {
	bubble(t, func(c *cluster) {
		c.placeAll(c.nodes[0])
		before := make(map[uint64]raft.Leader)
		var late []raft.Poll
		for _, id := range c.shards() {
			before[id] = c.node(1).replica(id).Leader()
			membership, _ := c.node(1).replica(id).Voters()
			late = append(late, raft.Poll{ShardID: id, Nominate: before[id].Term, Membership: membership})
		}
		if err := c.nodes[2].die(false, c.rnd); err != nil {
			c.tb.Fatal(err)
		}
		c.net.sever(link{1, 3}, link{3, 1})
		time.AfterFunc(time.Second, c.net.heal)
		if err := c.nodes[2].restart(c.ctx); err != nil {
			c.tb.Fatal(err)
		}
		if _, err := c.node(3).member.Placement.Poll(c.ctx, 2, late); err != nil {
			c.tb.Fatal(err)
		}
		time.Sleep(time.Second)
		for id, want := range before {
			if got := c.node(1).replica(id).Leader(); got != want {
				c.tb.Errorf("shard %d has the leader %+v, want %+v", id, got, want)
			}
		}
	})
}

//go:build integration

package sim

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Raft alone waits between one and two election timeouts for each shard.
func TestFastFailover(t *testing.T) {
	for powerCut, limit := range map[bool]time.Duration{false: liveElection / 2, true: liveElection * 3 / 2} {
		unscripted(t, func(c *cluster) {
			c.placeAll(c.nodes[0])
			time.Sleep(liveElection / 2)
			began := time.Now()
			if err := c.nodes[0].die(powerCut, c.rnd); err != nil {
				c.tb.Fatal(err)
			}
			for _, id := range c.shards() {
				c.leader(c.ctx, id)
			}
			if took := time.Since(began); took > limit {
				c.tb.Errorf("power cut %v: all shards had a leader after %v, want at most %v", powerCut, took, limit)
			}
		})
	}
}

func TestLeadersAreBalanced(t *testing.T) {
	unscripted(t, func(c *cluster) {
		c.placeAll(c.nodes[0])
		c.eventually("every node leads a data shard", func() bool {
			leaders := make(map[*process]bool)
			for _, id := range dataShards {
				leaders[c.leader(c.ctx, id)] = true
			}
			return len(leaders) == nodes
		})
	})
}

// Writes that are in flight when a link goes silent succeed, once each.
func TestCutLinkCostsAPause(t *testing.T) {
	for _, cut := range [][]link{{{1, 2}}, {{2, 1}}, {{1, 2}, {2, 1}}} {
		unscripted(t, func(c *cluster) {
			c.placeAll(c.nodes[0])
			c.place(shardB, c.nodes[1])
			c.node(1).put(c.tb, "b/before", "")
			(&outage{cut: cut}).inflict(c)
			ctx, cancel := context.WithTimeout(c.ctx, 2*liveElection)
			defer cancel()
			var puts []*later[*pb.PutResponse]
			for _, p := range c.alive() {
				puts = append(puts, p.putting(ctx, "b/k", ""))
			}
			for i, put := range puts {
				if _, err := put.wait(); err != nil {
					c.tb.Errorf("cut %v: put at node %d: %v", cut, i+1, err)
				}
			}
			if found, _ := c.node(1).read(c.tb, "b/k", ""); found["b/k"].GetVersion() != nodes {
				c.tb.Errorf("cut %v: %v after %d puts", cut, found, nodes)
			}
		})
	}
}

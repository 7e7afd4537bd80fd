//go:build integration

package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// recovery is how long after the start of an outage requests may still fail.
	recovery = 15 * liveElection
	// observation outlasts two request timeouts, so that the broken shards' errors reach the shared streams.
	observation = 15 * liveElection
	// gateways is how many nodes have clients.
	gateways = 2
	// requestInterval lies between two requests of one kind for one shard.
	requestInterval = 3 * liveElection
)

// After random faults, some faults stay. Whatever the availability rule allows must then work.
func TestLiveness(t *testing.T) {
	first := testenv.Seed(t)
	for name, o := range map[string]options{"3 nodes": {}, "7 nodes": {members: 7, factor: 3}} {
		for round := range uint64(testenv.Sized(2, 40)) {
			o.seed, o.splits, o.snapshotEntries, o.tick = first+round, fourShards, 400, liveTick
			t.Run(fmt.Sprintf("%s/seed %d", name, o.seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { runLiveness(t, o) })
			})
		}
	}
}

func runLiveness(t *testing.T, o options) {
	t.Helper()
	o.preferred = preferenceFor(o.seed)
	c := newCluster(t, o)
	defer c.close()
	if o.voters != 0 {
		c.configure(func(p *system.PlacementRecord) { p.SystemVoters = o.voters })
		c.awaitVoters()
	}
	w := newWorkload(t, c)
	c.net.setFaults(faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5, slow: 60})
	w.start(1)
	chaos{transfers: 300 * time.Millisecond, campaigns: 2 * time.Second, cuts: time.Second, deaths: 3 * time.Second}.wreakMembers(w)
	time.Sleep(4 * time.Second)
	w.verify(w.settle())
	rnd := rand.New(rand.NewPCG(o.seed, 40))
	for {
		if out := drawOutage(rnd, o.size()); len(c.servingNodes(out)) > 0 {
			c.checkLiveness(out)
			return
		}
	}
}

// servingNodes returns the processes at which some data shard is available during an outage.
func (c *cluster) servingNodes(o *outage) []*process {
	return slices.DeleteFunc(c.alive(), func(p *process) bool {
		return !slices.ContainsFunc(dataShards, func(shard uint64) bool { return o.available(p.State(), shard, p.node.id) })
	})
}

// checkLiveness inflicts an outage while clients use all shards, and fails the test for each request that should
// have succeeded.
func (c *cluster) checkLiveness(o *outage) {
	c.tb.Logf("outage: %+v", *o)
	serving := c.servingNodes(o)
	c.rnd.Shuffle(len(serving), func(i, j int) { serving[i], serving[j] = serving[j], serving[i] })
	var clients []*liveClient
	defer func() {
		for _, client := range clients {
			client.close()
		}
	}()
	for _, p := range serving[:min(gateways, len(serving))] {
		clients = append(clients, newLiveClient(p, o))
	}
	time.Sleep(liveElection + time.Duration(c.rnd.Int64N(int64(liveElection))))
	o.inflict(c)
	time.Sleep(recovery)
	for _, client := range clients {
		client.strict.Store(true)
	}
	time.Sleep(observation)
	for _, client := range clients {
		client.finish()
	}
}

// unscripted runs a test on three nodes with four shards and the server's defaults.
func unscripted(t *testing.T, fn func(c *cluster)) {
	t.Helper()
	seed := testenv.Seed(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, options{seed: seed, splits: fourShards, snapshotEntries: 400, tick: liveTick})
		defer c.close()
		time.Sleep(liveElection)
		fn(c)
	})
}

func TestLivenessBesideAStoppedShard(t *testing.T) {
	for _, shard := range []uint64{shardmap.SystemShard, shardB} {
		unscripted(t, func(c *cluster) { c.checkLiveness(&outage{nodes: nodes, stopped: shard}) })
	}
}

func TestLivenessWithLeadersCutApart(t *testing.T) {
	unscripted(t, func(c *cluster) {
		c.placeAll(c.nodes[0])
		c.place(shardB, c.nodes[1])
		c.checkLiveness(&outage{nodes: nodes, cut: []link{{1, 2}, {2, 1}}})
	})
}

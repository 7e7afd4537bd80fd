//go:build integration && soak

package sim

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// trafficClients run on each node, in a closed loop.
	trafficClients = 32
	trafficSync    = time.Millisecond
)

// cost is the traffic per operation or per second.
type cost struct {
	// busiest and bytes are maxima over the nodes. The others are sums, in which each message counts once.
	busiest, bytes, messages, entries, fsyncs float64
}

// measure counts the traffic during a time, and divides it by the increase of units.
func (c *cluster) measure(name string, during time.Duration, units func() float64) (k cost) {
	m, before := &meter{}, units()
	c.meter.Store(m)
	time.Sleep(during)
	c.meter.Store(nil)
	synctest.Wait()
	n, all := units()-before, make(map[string]int)
	nodes := slices.SortedFunc(maps.Values(m.nodes), func(a, b *traffic) int { return cmp.Compare(b.messages, a.messages) })
	k.busiest, k.entries = float64(nodes[0].messages)/n, float64(len(m.entries))/n
	for _, t := range nodes {
		k.bytes = max(k.bytes, float64(t.bytes)/n)
		k.messages += float64(t.messages) / 2 / n
		k.fsyncs += float64(t.fsyncs) / n
		for kind, count := range t.kinds {
			all[kind] += count
		}
	}
	c.tb.Logf("%s (%.0f): %+.4v\n\tbusiest node:%s\n\tcluster:%s", name, n, k, largest(nodes[0].kinds, n), largest(all, 2*n))
	return k
}

func largest(kinds map[string]int, per float64) string {
	var b strings.Builder
	names := slices.SortedFunc(maps.Keys(kinds), func(a, b string) int { return cmp.Compare(kinds[b], kinds[a]) })
	for _, name := range names[:min(len(names), 8)] {
		fmt.Fprintf(&b, " %s %.3g", name, float64(kinds[name])/per)
	}
	return b.String()
}

func trafficPrefix(shard int) string { return fmt.Sprintf("%03d/", shard) }

// cycleLocks measures uncontended acquires and releases. With routing, each client uses its shard's leader.
func (c *cluster) cycleLocks(routing bool) cost {
	ctx, cancel := context.WithCancel(c.ctx)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	var operations atomic.Int64
	services, shards := make(map[*process]latchkeyv1.LocksClient), len(c.options.splits)+1
	for _, p := range c.alive() {
		conn, stop := p.serveAPI()
		defer stop() //nolint:revive // all servers run until the end
		services[p] = latchkeyv1.NewLocksClient(conn)
	}
	defer cancel() // before the servers stop
	sessions := make([]int64, shards)
	for shard := range sessions {
		leader := c.leader(ctx, shardmap.FirstDataShard+uint64(shard))
		for owned := leader.shards()[shardmap.FirstDataShard+uint64(shard)].Descriptor().Owned; sessions[shard] == 0 || !owned.Covers(keys.LeasePositions(sessions[shard])); {
			sessions[shard] = c.rnd.Int64()
		}
		leader.grant(c.tb, sessions[shard], 3600)
	}
	for i := range trafficClients * len(c.nodes) {
		shard, p := i%shards, c.nodes[i/trafficClients].running()
		if routing {
			p = c.leader(ctx, shardmap.FirstDataShard+uint64(shard))
		}
		key, rnd := fmt.Sprint(trafficPrefix(shard), i, routing), rand.New(rand.NewPCG(c.options.seed, uint64(i)))
		// The pauses stand for the client's round trips.
		roundTrip := func() bool { return pause(ctx, 2*latency+time.Duration(rnd.IntN(400))*time.Microsecond) }
		clients.Go(func() {
			for roundTrip() {
				got, err := services[p].Acquire(ctx, &latchkeyv1.AcquireRequest{LockKey: key, ClientId: key, SessionId: sessions[shard], SkipRenewal: true})
				if operations.Add(1); err == nil && roundTrip() {
					_, err = services[p].Release(ctx, &latchkeyv1.ReleaseRequest{LockKey: key, ClientId: key, FencingToken: got.GetGrants()[0].GetFencingToken()})
				}
				if operations.Add(1); err != nil && ctx.Err() == nil {
					c.tb.Error(err)
					return
				}
			}
		})
	}
	time.Sleep(40 * time.Millisecond)
	return c.measure(fmt.Sprintf("per operation, routing %t", routing), 100*time.Millisecond, func() float64 { return float64(operations.Load()) })
}

type costs struct{ idle, routing, anyNode cost }

func measureTraffic(t *testing.T, size, shards int) (k costs) {
	t.Helper()
	o := options{seed: testenv.Seed(t), snapshotEntries: never, tick: liveTick, members: size, factor: 3, unwatched: true}
	for shard := 1; shard < shards; shard++ {
		o.splits = append(o.splits, trafficPrefix(shard))
	}
	t.Logf("%d nodes, %d shards", size, shards)
	synctest.Test(t, func(t *testing.T) {
		c, began := newCluster(t, o), time.Now()
		defer c.close()
		for _, n := range c.nodes {
			c.slowDisk(n.id, trafficSync)
		}
		c.configure(func(p *system.PlacementRecord) { p.SystemVoters = 3 })
		c.awaitVoters()
		time.Sleep(20 * liveElection) // the leaders spread
		k.idle = c.measure("per idle second", 5*time.Second, func() float64 { return time.Since(began).Seconds() })
		k.routing, k.anyNode = c.cycleLocks(true), c.cycleLocks(false)
	})
	return k
}

// With -v, this prints the counts.
func TestTraffic(t *testing.T) {
	measureTraffic(t, 3, 1)
	measureTraffic(t, 3, 16)
	three := measureTraffic(t, 3, 3)
	for _, size := range []int{9, 24} {
		k, growth := measureTraffic(t, size, size), float64(size)/3
		if k.routing.busiest > three.routing.busiest || k.anyNode.busiest > three.anyNode.busiest {
			t.Errorf("the busiest of %d nodes has more messages per operation than that of three", size)
		}
		if k.routing.bytes > 1.5*three.routing.bytes/growth {
			t.Errorf("the bytes per operation at the busiest of %d nodes do not fall with their number", size)
		}
		if k.idle.busiest > growth*three.idle.busiest {
			t.Errorf("the idle messages at the busiest of %d nodes grow faster than their number", size)
		}
	}
}

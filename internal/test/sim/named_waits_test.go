//go:build integration

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/api/lockmetrics"
	"github.com/latchkey-db/latchkey/api/lockwaits"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/placement/vitals"
	"github.com/latchkey-db/latchkey/router"
)

// waitMonitors are the monitors of all nodes.
type waitMonitors struct {
	c          *cluster
	boards     []*lockwaits.Board
	registries []*prometheus.Registry
}

func (c *cluster) monitorWaits() (m *waitMonitors, stop func()) {
	m = &waitMonitors{c: c}
	var stops []func()
	for _, n := range c.nodes {
		p, board, registry, metrics := n.running(), new(lockwaits.Board), prometheus.NewRegistry(), lockmetrics.New()
		metrics.FollowQuotas(func() quota.Table { return p.State().Quotas })
		_, stop := p.serveAPI(func(config *api.Config) {
			config.LedShards, config.LockWaits, config.LockMetrics, config.Metrics = p.member.LedShards, board, metrics, registry
		})
		m.boards, m.registries, stops = append(m.boards, board), append(m.registries, registry), append(stops, stop)
	}
	return m, func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// sum returns a gauge's sum over all nodes, by the values of its labels.
func (m *waitMonitors) sum(name string) map[string]float64 {
	sums := make(map[string]float64)
	for _, registry := range m.registries {
		families, err := registry.Gather()
		if err != nil {
			m.c.tb.Fatal(err)
		}
		for _, family := range families {
			for _, series := range family.GetMetric() {
				labels := ""
				for _, label := range series.GetLabel() {
					labels += label.GetValue() + " "
				}
				if value := series.GetGauge().GetValue(); family.GetName() == name && value > 0 {
					sums[labels] += value
				}
			}
		}
	}
	return sums
}

func (m *waitMonitors) named() (all []vitals.LongWait) {
	for _, board := range m.boards {
		all = append(all, board.Longest()...)
	}
	return all
}

// enqueue joins a queue as etcd's recipes do.
func (p *process) enqueue(name, value string) {
	c := p.node.c
	lease, err := p.member.Keyspace.LeaseGrant(c.ctx, &pb.LeaseGrantRequest{TTL: 86_400}, router.WithinQuota)
	if err == nil {
		_, err = direct.To(p.router).Put(c.ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "%s/%x", name, lease.ID), Value: []byte(value), Lease: lease.ID})
	}
	if err != nil {
		c.tb.Fatal(err)
	}
}

// cycle takes a lock for up to ten seconds at a time, until ctx ends.
func (c *cluster) cycle(ctx context.Context, locks *lock.Service, r lock.Request, random *rand.Rand) {
	r.TTL, r.Wait = time.Hour, time.Hour
	for ctx.Err() == nil {
		r.ID = fmt.Sprint(random.Uint64())
		grant, err := locks.Acquire(c.ctx, &r)
		for err != nil && ctx.Err() == nil { // the leader has changed
			timing.Sleep(ctx, time.Second)
			grant, err = locks.Acquire(c.ctx, &r)
		}
		if err != nil {
			return
		}
		timing.Sleep(ctx, time.Duration(random.Int64N(int64(10*time.Second))))
		for err = context.Canceled; err != nil && c.ctx.Err() == nil; timing.Sleep(ctx, time.Second) {
			_, err = locks.Release(c.ctx, r.Name, r.Client, grant.Token, r.ID)
		}
	}
}

// Locks that always have waiters, and elections with standbys, raise no alert in an hour with changes of the leaders. A hung holder does.
func TestOnlyAHungHolderCausesALongWait(t *testing.T) {
	seed := testenv.Seed(t)
	bubbleOf(t, options{seed: seed, splits: fourShards, snapshotEntries: never, tick: 500 * time.Millisecond}, func(c *cluster) {
		gate := c.node(2)
		for _, prefix := range []string{"a/", "b/"} {
			if err := gate.member.Cluster.SetQuota(c.ctx, []byte(prefix), func(q *quota.Quota) { q.Keys = 1000 }); err != nil {
				c.tb.Fatal(err)
			}
		}
		monitors, stop := c.monitorWaits()
		defer stop()
		locks := gate.locks()
		defer locks.Close()
		for i := range 6 {
			gate.enqueue([]string{"a/leader", "d/leader"}[i%2], "host")
		}
		ctx, cancel := context.WithCancel(c.ctx)
		var workers sync.WaitGroup
		defer workers.Wait()
		defer cancel()
		for i := range 16 {
			r := []lock.Request{{Name: "a/ledger"}, {Name: "b/ledger"}, {Name: "c/pool", Permits: 1, Of: 2}, {Name: "d/table"}}[i%4]
			if r.Client = fmt.Sprint(i); i == 3 || i == 7 {
				r.Mode = lock.Shared
			}
			workers.Go(func() { c.cycle(ctx, locks, r, rand.New(rand.NewPCG(seed, uint64(i)))) })
		}

		const scrapes = 240
		busy := 0
		for scrape := range scrapes {
			if scrape%60 == 30 {
				c.placeAll(c.nodes[(scrape/60+1)%len(c.nodes)])
			}
			time.Sleep(time.Hour / scrapes)
			if long := monitors.sum("latchkey_lock_long_waits"); len(long) > 0 {
				c.tb.Fatalf("scrape %d has long waits: %v", scrape, long)
			}
			if waiters := monitors.sum("latchkey_lock_queue_waiters"); waiters["lock b/ "] > 0 && waiters["election a/ "] == 2 {
				busy++
			}
		}
		if busy < scrapes*9/10 {
			c.tb.Errorf("only %d scrapes saw the waiters", busy)
		}

		gate.enqueue("b/ledger", "") // a concurrency.Mutex that is never unlocked
		time.Sleep(2 * time.Minute)
		if long := monitors.sum("latchkey_lock_long_waits"); len(long) != 1 || long["b/ "] != 1 {
			c.tb.Errorf("long waits: %v", long)
		}
		named := monitors.named()
		if len(named) != 1 || named[0].Lock != "b/ledger" || named[0].Waiters != 4 || named[0].Held < time.Minute || named[0].HeldAtLeast {
			c.tb.Fatalf("named %+v", named)
		}
		if _, err := locks.Unlock(c.ctx, []byte(named[0].Holder)); err != nil {
			c.tb.Fatal(err)
		}
		time.Sleep(time.Minute)
		if long := monitors.sum("latchkey_lock_long_waits"); len(long) > 0 {
			c.tb.Errorf("long waits after the release: %v", long)
		}
	})
}

// The stuck lock is the last write to its shard, and a compaction passes that revision.
func TestAStuckLockInAnIdleShardHasAHolder(t *testing.T) {
	bubbleOf(t, options{seed: testenv.Seed(t), splits: fourShards, snapshotEntries: never, tick: 500 * time.Millisecond}, func(c *cluster) {
		monitors, stop := c.monitorWaits()
		defer stop()
		gate := c.node(2)
		gate.enqueue("b/ledger", "")
		gate.enqueue("b/ledger", "")
		time.Sleep(30 * time.Second)
		gate.put(c.tb, "a", "")
		if _, err := gate.router.Compact(c.ctx, &pb.CompactionRequest{Revision: gate.put(c.tb, "a", "")}); err != nil {
			c.tb.Fatal(err)
		}
		time.Sleep(time.Minute)
		if named := monitors.named(); len(named) != 1 || named[0].Holders != 1 || named[0].Held < 50*time.Second {
			c.tb.Errorf("named %+v", named)
		}
	})
}

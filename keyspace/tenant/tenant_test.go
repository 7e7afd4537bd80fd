package tenant

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/mvcc"
)

var app = []byte("a/")

func TestAQuotaWithoutLimitsCostsWritesNothing(t *testing.T) {
	run(t, func(c *cluster) {
		c.want("", put("a/1", 60))
		time.Sleep(10 * interval)
		if c.nodes[0].Covers([]byte("a/1")) || c.confirms.Load() > 0 {
			c.t.Errorf("the quota is enforced, and was measured %d times", c.confirms.Load())
		}
		if list := c.nodes[0].List(c.t.Context()); len(list) != 1 || list[0].Quota.LongWaitMs != 5000 {
			c.t.Errorf("listed %+v", list)
		}
	}, quota.Quota{Prefix: app, LongWaitMs: 5000})
}

func TestSpaceLimits(t *testing.T) {
	run(t, func(c *cluster) {
		c.want("", put("a/1", 60))
		c.set(quota.Quota{Prefix: app, Bytes: 100, Keys: 2})
		c.set(quota.Quota{Prefix: []byte("a/2"), Bytes: 1000})
		c.want(Bytes, put("a/2", 41))
		c.want("", put("a/2", 40))
		c.want(Keys, put("a/3", 3))
		c.want(Keys, ifAbsent("a/1", put("b", 1000), put("a/3", 3)))
		c.want("", ifAbsent("a/1", put("a/3", 3), put("b", 1000)))
		c.want("", del("a/2"))
		c.want("", put("a/3", 40))

		c.set(quota.Quota{Prefix: app, Bytes: 10, Keys: 1})
		c.want("", put("a/1", 60))
		c.want("", put("a/1", 50))
		c.want(Bytes, put("a/1", 51))
		if s := c.nodes[2].List(c.t.Context())[0]; s.Bytes != 90 || s.Keys != 2 || s.Incomplete {
			c.t.Errorf("status %+v", s)
		}
	})
}

func TestABurstFillsTheQuotaExactly(t *testing.T) {
	run(t, func(c *cluster) {
		var wg sync.WaitGroup
		for i := range 100 {
			wg.Go(func() { c.write(1, put(fmt.Sprint("a/", i), 10)) })
		}
		wg.Wait()
		if got := c.store.Stats().Keys; got != 20 {
			c.t.Errorf("%d keys", got)
		}
	}, quota.Quota{Prefix: app, Keys: 20})
}

func TestReservationsOutliveMeasurements(t *testing.T) {
	run(t, func(c *cluster) {
		stalled, err := c.admit(1, put("a/1", 10))
		c.must(err)
		time.Sleep(10 * time.Second)
		c.want(Keys, put("a/2", 10))
		stalled.Done(nil)

		c.silent.Store(true)
		c.want("", put("a/2", 10))
		time.Sleep(10 * time.Second)
		c.want(Keys, put("a/3", 10))
		if !c.nodes[1].List(c.t.Context())[0].Incomplete {
			c.t.Error("the usage of a silent shard is complete")
		}
	}, quota.Quota{Prefix: app, Keys: 1})
}

func TestASnapshotCausesARecount(t *testing.T) {
	for _, newPrefix := range []bool{false, true} {
		run(t, func(c *cluster) {
			c.want("", put("a/1", 10))
			c.must(c.store.Reload())
			c.want("", put("a/2", 10))
			if newPrefix {
				c.set(quota.Quota{Prefix: []byte("b"), Keys: 1})
			}
			if s := c.nodes[0].List(c.t.Context())[0]; s.Keys != 2 {
				c.t.Errorf("status %+v", s)
			}
		}, quota.Quota{Prefix: app, Keys: 100})
	}
}

func TestASplitCountsEachKeyOnce(t *testing.T) {
	a := &account{prefix: app, parts: map[uint64]*part{2: {used: usage{Keys: 10}, poll: 1}}}
	a.wrote([]byte("a/z"), usage{Keys: 1})
	a.follow([]shardmap.Range{{Shard: 3, Keys: keys.Span{End: []byte("a/m")}}, {Shard: 4, Keys: keys.Span{Start: []byte("a/m")}}})
	for i, count := range []int64{4, 7} {
		p := a.parts[uint64(3+i)]
		p.used, p.poll = usage{Keys: count}, 2
		if a.sum(); a.used.Keys+a.unmeasured.Keys != 11 || len(a.parts) != 3-i {
			t.Errorf("after %d successors: %v + %v in %d parts", i+1, a.used, a.unmeasured, len(a.parts))
		}
	}
}

func TestHistoryIsLimitedInANearlyFullStore(t *testing.T) {
	run(t, func(c *cluster) {
		for range 10 {
			c.want("", put("a/1", 900))
		}
		c.historyFloor = 2000
		c.want(History, put("a/1", 900))
		c.want("", put("b/1", 900))
		c.apply(func(w *mvcc.Writer) error { return w.Compact(w.Rev()) })
		c.want("", put("a/1", 900))
	}, quota.Quota{Prefix: app, Bytes: 1000}, quota.Quota{Prefix: []byte("b/"), Bytes: 1000})
}

func TestTheRateChargesThePutsThatRun(t *testing.T) {
	run(t, func(c *cluster) {
		enter := ifAbsent("a/1", put("a/1", 10))
		for range 5 {
			c.want("", enter)
		}
		c.want("", &pb.TxnRequest{Success: nested(put("a/2", 10), put("a/3", 10), put("a/4", 10))})
		c.want("", enter)
		c.want("", del("a/1"))
		time.Sleep(time.Second)
		c.want(Rate, enter)
		time.Sleep(time.Second / 2)
		c.want("", enter)
	}, quota.Quota{Prefix: app, Rate: 2})
}

func TestGatewaysShareTheRate(t *testing.T) {
	run(t, func(c *cluster) {
		// offer returns the puts per second that each gateway admits.
		offer := func(rates [3]int) (admitted [3]float64) {
			for i := range 1000 {
				time.Sleep(5 * time.Millisecond)
				for node, rate := range rates {
					if rate > 0 && i%(200/rate) == 0 && c.write(node, put("a/1", 10)) == "" {
						admitted[node] += 0.2
					}
				}
			}
			return admitted
		}
		for _, tc := range [][2][3]int{{{200, 100, 10}, {45, 45, 10}}, {{0, 200, 0}, {0, 100, 0}}} {
			offer(tc[0])
			for node, got := range offer(tc[0]) {
				if want := float64(tc[1][node]); got < want-2 || got > want+2 {
					c.t.Errorf("offered %v: gateway %d admits %.1f, want %v", tc[0], node, got, want)
				}
			}
		}
	}, quota.Quota{Prefix: app, Rate: 100})
}

func TestLogOnly(t *testing.T) {
	run(t, func(c *cluster) {
		for i := range 100 {
			c.want("", put(fmt.Sprint("a/", i), 10))
			time.Sleep(time.Second)
		}
		if strings.Count(c.log.String(), "prefix=a/ limit=keys max=5") != 2 || c.reads.Load() != 0 {
			c.t.Errorf("%d reads, and the log:\n%s", c.reads.Load(), &c.log)
		}
	}, quota.Quota{Prefix: app, Keys: 5, LogOnly: true})
}

func TestCostFarFromLimitsAndWithoutQuotas(t *testing.T) {
	run(t, func(c *cluster) {
		time.Sleep(time.Second)
		if c.want("", put("a/1", 10)); c.reads.Load() != 0 {
			c.t.Error("a write far from the limit was evaluated")
		}
		s := *c.state.Load()
		s.Quotas = s.Quotas.Without(app)
		c.state.Store(&s)
		time.Sleep(time.Second)
		before := c.confirms.Load()
		time.Sleep(2 * meterIdle)
		if c.confirms.Load() != before || c.store.SizesObserved() || testing.AllocsPerRun(100, func() { c.nodes[0].Covers(app) }) > 0 {
			c.t.Error("work continues without quotas")
		}
	}, quota.Quota{Prefix: app, Keys: 100})
}

func TestALaggingShardIsMeasured(t *testing.T) {
	run(t, func(c *cluster) {
		c.lag.Store(int64(3 * time.Second))
		for range 20 {
			c.want("", put("a/1", 10))
			c.want("", del("a/1"))
		}
		for i := range 5 {
			c.want("", put(fmt.Sprint("a/", i), 10))
		}
		c.want(Keys, put("a/5", 10))
	}, quota.Quota{Prefix: app, Keys: 5})
}

func TestAMeasurementLeavesAFrozenLeader(t *testing.T) {
	run(t, func(c *cluster) {
		c.lag.Store(int64(time.Hour))
		if !c.nodes[2].List(c.t.Context())[0].Incomplete {
			c.t.Error("the usage of a frozen shard is complete")
		}
		time.AfterFunc(2*time.Second, func() { c.deposed.Store(true) })
		began := time.Now()
		if c.want("", put("a/1", 10)); time.Since(began) > 3*time.Second {
			c.t.Errorf("waited %v for a deposed leader", time.Since(began))
		}
	}, quota.Quota{Prefix: app, Keys: 5})
}

func TestPutsToARemoteShardCountUntilReported(t *testing.T) {
	run(t, func(c *cluster) {
		for node, want := range []int64{0, 0, 100} {
			c.write(node, put("a/1", 100))
			time.Sleep(time.Second)
			if got := c.nodes[node].Unreported(); got != want {
				c.t.Errorf("gateway %d: %d bytes, want %d", node, got, want)
			}
		}
		time.Sleep(2 * time.Second)
		if got := c.nodes[2].Unreported(); got != 0 {
			c.t.Errorf("%d bytes remain", got)
		}
	}, quota.Quota{Prefix: app, Bytes: 1000}, quota.Quota{Prefix: []byte("a"), Bytes: 1000})
}

package sim

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
)

// settleWithin is for how long a transaction may hold keys of a shard that works.
const settleWithin = 2 * time.Second

// heldBriefly looks at the leader of a shard for twice settleWithin. Keys must be held there, for no more than half of that.
func (c *cluster) heldBriefly(shard uint64) {
	c.tb.Helper()
	const step = 20 * time.Millisecond
	var held time.Duration
	for range 2 * settleWithin / step {
		time.Sleep(step)
		if c.leader(c.tb.Context(), shard).shards()[shard].Unresolved().KeyLocks > 0 {
			held += step
		}
	}
	if held == 0 {
		c.unshown("nothing was held")
	}
	if held > settleWithin {
		c.tb.Errorf("keys were held for %v", held)
	}
}

// leaseOf grants a lease at a home, and puts keys with it.
func (c *cluster) leaseOf(home uint64, ttl int64, names ...string) int64 {
	id := c.leaseAt(home)
	c.node(1).grant(c.tb, id, ttl)
	for _, name := range names {
		if err := c.node(1).attach(c.tb, name, id); err != nil {
			c.tb.Fatal(err)
		}
	}
	return id
}

// inDoubt leaves b/x held, until heal, by a transaction whose home has lost its leader under the decision. It is younger
// than those of node 1.
func (c *cluster) inDoubt() (heal func()) {
	c.node(3).put(c.tb, "b/other", "")
	c.script(func(k call, n int) interference {
		if k.name == "Write" && k.from == 3 && k.shard == shardA && n == 2 {
			return interference{before: time.Minute}
		}
		return interference{}
	})
	c.node(3).txn(c.tb.Context(), putBoth("1"))
	time.Sleep(50 * time.Millisecond)
	return c.withoutLeader(shardA)
}

// A step is lost while all shards work. The transaction is made anew in time, and takes place once.
func TestLostStepIsOverdue(t *testing.T) {
	for name, lost := range map[string]struct {
		req   *pb.TxnRequest
		shard uint64
		n     int
	}{
		"Prepare":            {putBoth("1"), shardB, 1},
		"Decide":             {putBoth("1"), shardA, 2},
		"Decide, unprepared": {puts("a/x", "b/x"), shardA, 1},
	} {
		t.Run(name, func(t *testing.T) {
			coordinated(t, func(c *cluster) {
				c.delayStep(lost.shard, lost.n, time.Minute)
				began := time.Now()
				resp, err := c.node(1).txn(c.tb.Context(), lost.req).wait()
				if took := time.Since(began); err != nil || took > settleWithin {
					c.tb.Fatalf("after %v: %v", took, err)
				}
				c.wholly(c.tb, resp.Header.Revision)
			})
		})
	}
}

// A decision has committed, and is overdue since the coordinator's replica of the home lags. Nothing is made anew.
func TestOverdueDecisionThatHasCommitted(t *testing.T) {
	coordinated(t, func(c *cluster) {
		catchUp := c.lag(shardA, 1)
		txn := c.node(1).txn(c.tb.Context(), puts("a/x", "b/x"))
		time.Sleep(settleWithin)
		catchUp()
		resp, err := txn.wait()
		if err != nil {
			c.tb.Fatal(err)
		}
		c.wholly(c.tb, resp.Header.Revision)
	})
}

// Steps take longer than the first may, at shards that prove at once who leads. The transaction takes place all the same.
func TestSlowStepsGetMoreTime(t *testing.T) {
	for name, slow := range map[string]struct {
		which func(k call, n int) bool
		by    time.Duration
	}{
		"decisions":     {func(k call, n int) bool { return k.step(shardA) && n%2 == 0 }, 1500 * time.Millisecond},
		"all steps":     {func(k call, _ int) bool { return k.step(shardA) || k.step(shardB) }, 3 * time.Second},
		"a call's time": {func(k call, n int) bool { return k.step(shardB) && n <= 2 }, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			const tick = 100 * time.Millisecond // as a node's by default, and so is the time of a call
			bubbleOf(t, options{seed: testenv.Seed(t), splits: fourShards, snapshotEntries: 60, tick: tick}, func(c *cluster) {
				c.place(shardA, c.nodes[1])
				c.place(shardB, c.nodes[2])
				c.script(func(k call, n int) interference {
					if slow.which(k, n) {
						return interference{before: slow.by}
					}
					return interference{}
				})
				resp, err := c.node(1).txn(c.tb.Context(), putBoth("1")).wait()
				if err != nil {
					c.tb.Fatal(err)
				}
				c.wholly(c.tb, resp.Header.Revision)
			})
		})
	}
}

// A Prepare waits at a shard that has a leader, for what does not come. What the transaction holds is let go.
func TestWaitingPrepareIsOverdue(t *testing.T) {
	putWith := func(c *cluster, id int64) {
		req := putBoth("1")
		req.Success[1].GetRequestPut().Lease = id
		c.node(1).txn(c.tb.Context(), req)
		c.heldBriefly(shardA)
	}
	for name, run := range map[string]func(c *cluster){
		"for the home of a lease": func(c *cluster) {
			id := c.leaseOf(shardC, 100)
			defer c.withoutLeader(shardC)()
			putWith(c, id)
		},
		"for the end of a lease": func(c *cluster) {
			id := c.leaseOf(shardB, 1, "b/l", "c/l")
			defer c.withoutLeader(shardC)()
			time.Sleep(2 * time.Second)
			putWith(c, id)
		},
		"for a younger transaction": func(c *cluster) {
			defer c.inDoubt()()
			req := puts("b/x", "c/x")
			mvcc.EachPut(req, func(put *pb.PutRequest) { put.PrevKv = true })
			c.node(1).txn(c.tb.Context(), req)
			c.heldBriefly(shardC)
		},
		"of the end of a lease": func(c *cluster) {
			c.leaseOf(shardC, 1, "b/x", "c/x")
			defer c.inDoubt()()
			c.heldBriefly(shardC)
		},
		"for the coordinator's replica": func(c *cluster) {
			defer c.lag(shardB, 1)()
			c.node(1).txn(c.tb.Context(), putBoth("1"))
			c.heldBriefly(shardB)
		},
	} {
		t.Run(name, func(t *testing.T) { coordinated(t, run) })
	}
}

package sim

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/lease"
)

// A lease ends with all its keys, wherever reshards have moved its record and them.
func TestLeasesFollowReshards(t *testing.T) {
	for name, reshards := range map[string]func(p *process){
		"split of the owner":         func(p *process) { p.splitting("b/m").commits() },
		"splits of a holder":         func(p *process) { p.splitting("c/m").commits(); p.splitting("c/y").commits() },
		"merge of two holders":       func(p *process) { p.merging("d").commits() },
		"merge of owner and holder":  func(p *process) { p.splitting("c/m").commits(); p.merging("c").commits() },
		"splits of owner and holder": func(p *process) { p.splitting("b/m", "c/m").commits() },
	} {
		t.Run(name, func(t *testing.T) {
			resharding(t, func(c *cluster) {
				t, p, ids := c.tb, c.node(1), c.leasesAt(shardB, 2)
				p.grant(t, ids[0], 60)
				p.grant(t, ids[1], 2)
				p.hang(t, ids[0], "b/a", "b/x", "c/a", "c/x", "c/z", "d/a")
				p.hang(t, ids[1], "b/b", "b/y", "c/b", "c/y", "d/b")
				reshards(p)
				p.holdsKeys(t, 11)
				life, err := c.node(2).router.LeaseTimeToLive(c.ctx, &pb.LeaseTimeToLiveRequest{ID: ids[0], Keys: true})
				if err != nil || len(life.Keys) != 6 {
					t.Errorf("%v, %v", life, err)
				}
				c.node(2).revoke(t, ids[0])
				p.holdsKeys(t, 5)
				time.Sleep(3 * time.Second)
				p.holdsKeys(t, 0)
			})
		})
	}
}

// A node with the old map does not skip a shard that it does not know when it revokes a lease.
func TestRevocationWaitsForTheNewMap(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p, id := c.tb, c.node(1), c.leaseAt(shardA)
		p.grant(t, id, 60)
		c.hideTargets()
		c.splitB().commits()
		p.hang(t, id, "b/x")
		time.Sleep(2 * tick)
		revoked := blocks(t, "the revocation", meanwhile(func() (*pb.LeaseRevokeResponse, error) {
			return c.node(3).router.LeaseRevoke(c.ctx, &pb.LeaseRevokeRequest{ID: id})
		}))
		c.net.setDecide(nil)
		must(t, revoked)
		p.holdsKeys(t, 0)
	})
}

// A target that is being filled runs no clock: the source renews the lease meanwhile. Activate starts it.
func TestTargetExpiresNothingBeforeItServes(t *testing.T) {
	// Only a leader that is elected after the copy has the lease on its clock before Activate.
	for _, reelected := range [][]uint64{nil, {firstTarget, firstTarget + 1}} {
		resharding(t, func(c *cluster) {
			t, p, id := c.tb, c.node(1), c.leaseAt(shardB)
			p.grant(t, id, 1)
			p.hang(t, id, "b/x")
			o, resume := c.holdAt("caught up", c.splitB)
			for _, target := range reelected {
				c.place(target, c.nodes[c.leader(c.ctx, target).node.id%nodes])
			}
			for range 6 {
				must(t, p.renewing(id))
				time.Sleep(300 * time.Millisecond)
			}
			must(t, p.renewing(id))
			resume()
			o.commits()
			time.Sleep(700 * time.Millisecond)
			p.holdsKeys(t, 1)
			time.Sleep(time.Second)
			p.holdsKeys(t, 0)
		})
	}
}

// A target continues its source's grant counter. Otherwise a tombstone of the last grant would reject the next.
func TestGrantCounterSurvivesASplit(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p, id := c.tb, c.node(1), c.leaseAt(shardB)
		p.grant(t, id, 60)
		p.hang(t, id, "a/x")
		p.revoke(t, id)
		c.splitB().commits()
		p.grant(t, id, 60)
		p.hang(t, id, "a/x")
	})
}

// Each reshard restarts the lease clock. A lease that nobody renews expires all the same.
func TestReshardsDoNotKeepADeadLeaseAlive(t *testing.T) {
	bubbleOf(t, options{seed: testenv.Seed(t), snapshotEntries: never, spacing: time.Second}, func(c *cluster) {
		p, began := c.node(1), time.Now()
		p.grant(c.tb, 1, 3)
		for {
			p.splitting("m").commits()
			p.merging("m").commits()
			_, err := p.router.LeaseTimeToLive(c.ctx, &pb.LeaseTimeToLiveRequest{ID: 1})
			// With less than a second left it is not checkpointed any more, and outlives this spacing.
			if found := p.leasesOf(1); errors.Is(err, lease.ErrNotFound) || len(found) == 1 && found[0].Checkpoint > 0 && found[0].Checkpoint < 2*time.Second {
				return
			}
			if time.Since(began) > 8*time.Second {
				c.tb.Fatalf("the lease does not age: %v", p.leasesOf(1))
			}
		}
	})
}

// withoutCalls makes the calls of a method fail until the returned function is called.
func (c *cluster) withoutCalls(name string) (end func()) {
	var ended atomic.Bool
	c.setInterfere(func(k call) interference { return interference{refuse: k.name == name && !ended.Load()} })
	return func() { ended.Store(true) }
}

// apart is resharding with the leaders of shards A and B on nodes 2 and 3.
func apart(t *testing.T, fn func(c *cluster)) {
	t.Helper()
	resharding(t, func(c *cluster) {
		c.place(shardA, c.nodes[1])
		c.place(shardB, c.nodes[2])
		fn(c)
	})
}

// Neither the primary nor a participant of a committed transaction freezes before it is finished. The reshard
// gives up in time, and the shard takes transactions again.
func TestFreezeWaitsForTransactions(t *testing.T) {
	for _, at := range []string{"a/m", "b/m"} {
		apart(t, func(c *cluster) {
			t, p := c.tb, c.node(1)
			finish := c.withoutCalls("Finish")
			rev := must(t, p.txn(c.ctx, putBoth("1"))).Header.Revision
			p.splitting(at).aborts()
			must(t, p.txn(c.ctx, puts(at, "c/x")))
			finish()
			c.wholly(t, rev)
			p.splitting(at).commits()
			c.wholly(t, rev)
		})
	}
}

// A Finish inserts a revision below others that the source has applied. The copy must not have passed it.
func TestCopyStaysBelowKeyLocks(t *testing.T) {
	apart(t, func(c *cluster) {
		t, p := c.tb, c.node(1)
		finish := c.withoutCalls("Finish")
		rev := must(t, p.txn(c.ctx, putBoth("1"))).Header.Revision
		p.put(t, "b/y", "1")
		o, resume := c.holdAt("caught up", c.splitB)
		finish()
		resume()
		o.commits()
		c.wholly(t, rev)
	})
}

// A participant releases its keys if the primary has been retired and wiped.
func TestParticipantOfARetiredPrimaryAborts(t *testing.T) {
	apart(t, func(c *cluster) {
		ask := c.withoutCalls("ResolveTransaction")
		c.attempt(1).prepared(shardB)
		c.node(1).splitting("a/m").commits()
		if !c.held("b/x") {
			c.unshown("the keys were released before")
		}
		c.awaitTidy()
		ask()
		c.eventually("the keys are released", func() bool { return !c.held("b/x") })
	})
}

// A coordinator that has sent its Decide does not take the primary's retirement for an abort.
func TestCoordinatorOfARetiredPrimaryDoesNotRepeat(t *testing.T) {
	resharding(t, func(c *cluster) {
		t := c.tb
		c.lag(shardA, 3)
		txn := c.node(3).txn(c.ctx, puts("a/x", "b/x"))
		time.Sleep(5 * tick)
		c.node(1).holdsKeys(t, 2)
		c.node(1).splitting("a/m").commits()
		_, _ = txn.wait()
		if found, _ := c.node(1).read(t, "a", "c"); found["a/x"].GetVersion() != 1 || found["b/x"].GetVersion() != 1 {
			t.Errorf("found %v", found)
		}
	})
}

// Without cross-shard transactions, the owner of a revoked lease freezes only after all shards have deleted
// its keys. Afterwards the cluster runs such transactions.
func TestFreezeWaitsForHalfRevokedLeases(t *testing.T) {
	bubbleOf(t, options{seed: testenv.Seed(t), splits: fourShards, snapshotEntries: never, narrow: true}, func(c *cluster) {
		t, p, id := c.tb, c.node(1), c.leaseAt(shardA)
		c.place(shardB, c.nodes[2])
		p.grant(t, id, 60)
		p.hang(t, id, "b/x")
		drop := c.withoutCalls("Drop")
		revoked := meanwhile(func() (*pb.LeaseRevokeResponse, error) {
			return p.router.LeaseRevoke(c.ctx, &pb.LeaseRevokeRequest{ID: id})
		})
		time.Sleep(2 * tick)
		p.merging("b").aborts()
		drop()
		must(t, revoked)
		p.merging("b").commits()
		p.holdsKeys(t, 0)
		must(t, p.txn(c.ctx, puts("a/x", "d/x")))
	})
}

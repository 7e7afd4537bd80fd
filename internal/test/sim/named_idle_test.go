//go:build integration

package sim

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// idleTime is long enough for an idle registration to be dropped.
const idleTime = 4500 * time.Millisecond

// idleLease grants a lease of shard A that has the key a/x, and had one on shard B.
func (c *cluster) idleLease(ttl int64) int64 {
	p, id := c.node(1), c.leaseAt(shardA)
	p.grant(c.tb, id, ttl)
	p.hang(c.tb, id, "a/x", "b/x")
	p.deleteKey(c.tb, "b/x")
	return id
}

func (p *process) deleteKey(tb testing.TB, key string) {
	tb.Helper()
	if _, err := direct.To(p.router).DeleteRange(tb.Context(), &pb.DeleteRangeRequest{Key: []byte(key)}); err != nil {
		tb.Fatal(err)
	}
}

func (c *cluster) wantRegistered(id int64, want ...uint64) {
	c.tb.Helper()
	if got := c.node(1).shards()[shardA].RegisteredShards(id); !slices.Equal(got, want) {
		c.tb.Errorf("the shards %v are registered, want %v", got, want)
	}
}

// wantRevokedWhole checks that a revocation leaves no key behind.
func (c *cluster) wantRevokedWhole(id int64) {
	c.tb.Helper()
	time.Sleep(100 * time.Millisecond) // the round ends
	c.node(1).revoke(c.tb, id)
	c.node(1).holdsKeys(c.tb, 0)
}

func TestLeaseExpiresWithoutAShardThatItLeft(t *testing.T) {
	for name, hides := range map[string]func(node, shardID uint64) bool{
		"local":  nil,
		"remote": func(node, shardID uint64) bool { return node == 1 && shardID == shardB },
	} {
		t.Run(name, func(t *testing.T) {
			bubbleOf(t, options{seed: testenv.Seed(t), splits: fourShards, hides: hides}, func(c *cluster) {
				c.place(shardB, c.nodes[1])
				id := c.idleLease(6)
				c.node(1).hang(c.tb, id, "c/x")
				time.Sleep(idleTime)
				c.wantRegistered(id, shardC)
				c.withoutLeader(shardB)
				time.Sleep(2 * time.Second)
				if found, _ := c.node(1).read(c.tb, "a", "b"); len(found) > 0 {
					c.tb.Errorf("%v outlived its lease", found)
				}
			})
		})
	}
}

// A lease that returns to a shard stays registered for a minute after its last use.
func TestReturningLeaseKeepsItsRegistration(t *testing.T) {
	bubble(t, func(c *cluster) {
		p, id := c.node(1), c.idleLease(3600)
		time.Sleep(idleTime)
		c.wantRegistered(id)
		p.hang(c.tb, id, "b/x")
		p.deleteKey(c.tb, "b/x")
		time.Sleep(time.Minute - idleTime)
		c.wantRegistered(id, shardB)
		time.Sleep(2 * idleTime)
		c.wantRegistered(id)
		c.wantRevokedWhole(id)
	})
}

func TestAttachmentDuringARoundKeepsItsRegistration(t *testing.T) {
	for name, run := range map[string]struct {
		shard uint64
		at    string
		// moves has another node lead that shard during the attachment.
		moves bool
	}{
		"before Release":           {shardB, "idle", false},
		"before Unregister":        {shardA, "released", false},
		"while Unregister queues":  {shardA, "numbers", false},
		"after Unregister's batch": {shardA, "batch", false},
		"at another owner":         {shardA, "released", true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(c *cluster) {
				id := c.idleLease(100)
				reached, resume := c.stallOnce(1, run.shard, run.at)
				defer resume()
				<-reached
				if run.moves {
					c.place(run.shard, c.nodes[1])
				}
				put := meanwhile(func() (any, error) { return nil, c.node(2).attach(c.tb, "b/y", id) })
				time.Sleep(50 * time.Millisecond)
				c.place(run.shard, c.nodes[0])
				resume()
				must(c.tb, put)
				c.wantRevokedWhole(id)
			})
		})
	}
}

func TestDelayedVerdictKeepsItsRegistration(t *testing.T) {
	bubble(t, func(c *cluster) {
		p, id := c.node(1), c.leaseAt(shardA)
		p.grant(c.tb, id, 100)
		_, resume := c.stallOnce(1, shardB, "registered")
		put := meanwhile(func() (any, error) {
			return shard.WriteOne(c.ctx, p.shards()[shardB], nil, shard.KindPut, &pb.PutRequest{Key: []byte("b/x"), Lease: id})
		})
		time.Sleep(idleTime)
		resume()
		must(c.tb, put)
		c.wantRevokedWhole(id)
	})
}

func TestPreparedTransactionKeepsItsShadow(t *testing.T) {
	bubble(t, func(c *cluster) {
		id, a := c.idleLease(100), c.attempt(1)
		c.withoutLeader(shardC)
		_, err := shard.WriteStep(c.ctx, a.leader(shardB), nil, &shard.Step{Prepare: &commit.Prepare{
			ID: a.id, Age: a.age, Open: a.open, Primary: shardC, Writes: keys.NewSet(keys.Point([]byte("b/y"))), Leases: []int64{id},
		}})
		if err != nil {
			c.tb.Fatal(err)
		}
		time.Sleep(idleTime)
		c.wantRegistered(id, shardB)
	})
}

// Only the log can say that a shard has no key of a lease.
func TestDeposedLeaderReleasesNothing(t *testing.T) {
	bubble(t, func(c *cluster) {
		c.net.sever(around(1)...)
		if released, err := c.node(1).router.ReleaseLeases(c.ctx, shardB, []lease.Ref{{ID: c.leaseAt(shardA), Incarnation: 1}}); len(released) > 0 {
			c.tb.Errorf("released %v: %v", released, err)
		}
	})
}

func TestIdleRegistrationsFollowASplit(t *testing.T) {
	resharding(t, func(c *cluster) {
		p, id := c.node(1), c.leaseAt(shardA)
		p.grant(c.tb, id, 100)
		p.hang(c.tb, id, "a/x", "b/x")
		c.splitB().commits()
		time.Sleep(idleTime)
		c.wantRegistered(id, p.router.ShardOfKey([]byte("b/x")))
		c.wantRevokedWhole(id)
	})
}

// A key is deleted and its shard unregistered after LeaseTimeToLive has chosen its revision.
func TestLeaseKeysAreOfOneRevisionWhileAShardLeaves(t *testing.T) {
	bubbleOf(t, options{seed: testenv.Seed(t), splits: fourShards, tick: 100 * time.Millisecond}, func(c *cluster) {
		t, p, id := c.tb, c.node(1), c.leaseAt(shardA)
		p.grant(t, id, 100)
		p.hang(t, id, "b/x")
		var asked calls
		c.setInterfere(func(k call) interference {
			if k.name == "TimeToLive" && asked.next() == 2 {
				return interference{before: idleTime}
			}
			return interference{}
		})
		life := meanwhile(func() (*pb.LeaseTimeToLiveResponse, error) {
			return c.node(2).router.LeaseTimeToLive(c.ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})
		})
		time.Sleep(100 * time.Millisecond)
		p.hang(t, id, "a/x")
		p.deleteKey(t, "b/x")
		if got := must(t, life); len(got.Keys) == 0 {
			t.Errorf("the lease always had a key, but got %v", got)
		}
		c.wantRegistered(id)
	})
}

// The revocation gets its revision before the last key on the other shard is deleted, and applies long afterwards.
func TestRevocationDoesNotPrecedeTheDeletionOnADroppedShard(t *testing.T) {
	bubble(t, func(c *cluster) {
		t, p, id := c.tb, c.node(1), c.leaseAt(shardA)
		p.grant(t, id, 100)
		p.hang(t, id, "a/x", "b/x")
		reached, resume := c.stallOnce(1, shardA, "numbers")
		revoke := meanwhile(func() (any, error) {
			return shard.WriteOne(c.ctx, p.shards()[shardA], nil, shard.KindLeaseRevokeHere, &pb.LeaseRevokeRequest{ID: id})
		})
		<-reached
		p.deleteKey(t, "b/x")
		time.Sleep(idleTime)
		resume()
		if got := must(t, revoke).(shard.Revoked); !got.Elsewhere {
			t.Errorf("revoked at revision %d, at which b/x exists", got.Header.Revision)
		}
	})
}

// The last registration goes during a revocation, whose next attempt has the owner as its only participant.
func TestRevocationOutlastsTheLastRegistration(t *testing.T) {
	bubble(t, func(c *cluster) {
		id := c.idleLease(100)
		reached, resume := c.stallOnce(1, shardA, "released")
		<-reached
		var steps calls
		c.setInterfere(func(k call) interference {
			if k.name == "Write" && k.shard == shardA && steps.next() == 1 {
				resume()
				return interference{before: 1500 * time.Millisecond}
			}
			return interference{}
		})
		c.node(2).revoke(c.tb, id)
		c.node(1).holdsKeys(c.tb, 0)
		c.node(1).grant(c.tb, id, 100)
	})
}

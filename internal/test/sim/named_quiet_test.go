package sim

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// asksLeader reports whether a read of [key, end) on node 3 makes a call to a shard's leader.
func (c *cluster) asksLeader(key, end string) bool {
	var asked atomic.Bool
	c.setInterfere(func(k call) interference {
		if k.name == "CloseRevision" && k.from == 3 {
			asked.Store(true)
		}
		return interference{}
	})
	c.node(3).read(c.tb, key, end)
	return asked.Load()
}

func (c *cluster) awaitQuiet() {
	c.tb.Helper()
	c.eventually("node 3 reads without the leaders", func() bool { return !c.asksLeader("\x00", "\x00") })
}

// withQuietShards starts with b/x at "old", node 1 as the leader of all shards, and node 3 up to date.
func withQuietShards(t *testing.T, fn func(c *cluster)) {
	t.Helper()
	resharding(t, func(c *cluster) {
		c.neverQuiet.Store(false)
		// A node's first transaction makes an extra request to the oracle.
		must(c.tb, c.node(1).txn(c.ctx, putBoth("old")))
		c.awaitQuiet()
		fn(c)
	})
}

// wantNewAfter checks that node 3 does not return b/x until it has caught up.
func (c *cluster) wantNewAfter(catchUp func()) {
	c.tb.Helper()
	one := blocks(c.tb, "a read of one shard", c.node(3).ranging(&pb.RangeRequest{Key: []byte("b/x")}))
	two := blocks(c.tb, "a read of two shards", c.node(3).ranging(&pb.RangeRequest{Key: []byte("b/x"), RangeEnd: []byte("c0")}))
	catchUp()
	for _, resp := range []*pb.RangeResponse{must(c.tb, one), must(c.tb, two)} {
		if string(resp.Kvs[0].Value) != "new" {
			c.tb.Errorf("stale read: %v", resp)
		}
	}
}

func TestQuietShardBesideABusyOne(t *testing.T) {
	withQuietShards(t, func(c *cluster) {
		c.place(shardA, c.nodes[1])
		rev := c.node(2).put(c.tb, "a/x", "1")
		if c.asksLeader("b/x", "") {
			c.tb.Error("a write to another shard sent the read to the leader")
		}
		if _, got := c.node(3).read(c.tb, "b/x", ""); got < rev {
			c.tb.Errorf("read at revision %d after a write at %d", got, rev)
		}
	})
}

func TestQuietReadMissesNoChange(t *testing.T) {
	for name, change := range map[string]func(c *cluster){
		"put":         func(c *cluster) { c.node(1).put(c.tb, "b/x", "new") },
		"transaction": func(c *cluster) { must(c.tb, c.node(1).txn(c.ctx, putBoth("new"))) },
		"older leader": func(c *cluster) {
			c.node(1).unnamed.Store(true)
			c.node(1).put(c.tb, "b/x", "new")
		},
		"earlier oracle": func(c *cluster) {
			c.node(1).put(c.tb, "b/x", "new")
			c.place(shardmap.SystemShard, c.nodes[1])
		},
	} {
		t.Run(name, func(t *testing.T) {
			withQuietShards(t, func(c *cluster) {
				catchUp := c.lag(shardB, 3)
				change(c)
				time.Sleep(10 * time.Millisecond) // node 3 applies the system shard's entries
				c.wantNewAfter(catchUp)
				c.awaitQuiet()
			})
		})
	}
}

// The source has had no revision since its Freeze, and node 3 does not know its successors.
func TestQuietSourceIsNotReadAfterASplit(t *testing.T) {
	withQuietShards(t, func(c *cluster) {
		c.forget(3)()
		c.splitB().commits()
		c.node(1).put(c.tb, "b/x", "new")
		c.wantNewAfter(func() { c.net.setDecide(nil) })
	})
}

func TestQuietReadRespectsARevocation(t *testing.T) {
	withQuietShards(t, func(c *cluster) {
		c.node(1).enableUsers(c.tb)
		user := c.node(3).as(c.tb, "u")
		c.forget(3)
		c.node(1).change(c.tb, revokeRole())
		if _, err := c.node(3).router.Range(user, &pb.RangeRequest{Key: []byte("a/x")}); err == nil {
			c.tb.Error("a user read a key after losing the permission")
		}
	})
}

// The gateway lags in the system shard, and learns of auth only from the barrier of a provider that lags in the data shard.
func TestQuietProviderReportsTheAuthEpoch(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		c.onlyThrough(6)
		gate.read(c.tb, "b/first", "")
		c.net.setDecide(func(l link, system bool, m *raftpb.Message) fate {
			return fate{lose: entries(l, m) && (system && l.to == 1 || !system && l.to == 6)}
		})
		c.at(5).enableAuth(c.tb)
		if _, err := gate.ranging(&pb.RangeRequest{Key: []byte("b/first")}).wait(); err == nil {
			c.tb.Error("an anonymous read succeeded after auth was enabled")
		}
	})
}

func TestQuietShardsLeasesAreInABackup(t *testing.T) {
	withQuietShards(t, func(c *cluster) {
		id := c.leaseAt(shardB)
		time.AfterFunc(time.Second, c.lag(shardB, 3))
		c.node(1).grant(c.tb, id, 600)
		if !slices.Contains(c.node(3).backupLeases(c.tb), id) {
			c.tb.Error("the backup lacks a lease that was granted before it began")
		}
	})
}

func TestQuietReplicaHashesTheLatestCompaction(t *testing.T) {
	withQuietShards(t, func(c *cluster) {
		time.AfterFunc(time.Second, c.lag(shardB, 3))
		c.node(1).compactNow(c.tb)
		want, err := c.node(1).router.Hash(c.ctx)
		if got, failed := c.node(3).router.Hash(c.ctx); got != want || err != nil || failed != nil {
			c.tb.Errorf("hash %d (%v), want %d (%v)", got, failed, want, err)
		}
	})
}

func TestQuietLeaderDoesNotRepeatABlockedCompaction(t *testing.T) {
	withQuietShards(t, func(c *cluster) {
		rev := c.node(1).put(c.tb, "c/x", "1")
		c.node(1).read(c.tb, "b/x", "")
		c.attempt(100).prepared(shardA, shardB)
		d := c.node(1).shards()[shardB]
		before := d.Replica().Applied()
		must(c.tb, meanwhile(func() (any, error) { return nil, d.CompactTo(c.ctx, rev) }))
		if n := d.Replica().Applied() - before; n > 50 {
			c.tb.Errorf("the compaction took %d entries", n)
		}
	})
}

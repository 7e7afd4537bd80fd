package sim

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/shard"
)

// A cross-shard transaction is acknowledged before its other participants apply it. On an idle shard, its key lock's
// bound is not below the shard's revision, so a read at that revision would not wait for it.
func TestReadInShardSeesAnAcknowledgedTransaction(t *testing.T) {
	key := []byte("b/x")
	for name, run := range map[string]struct {
		query router.Query
		hides func(node, shardID uint64) bool
	}{
		"key":    {query: router.Query{Range: &pb.RangeRequest{Key: key}}},
		"range":  {query: router.Query{Range: &pb.RangeRequest{Key: []byte("b/"), RangeEnd: []byte("b0")}}},
		"scoped": {query: router.Query{Range: &pb.RangeRequest{Key: key}, Scope: &shard.Scope{Key: key}}},
		"remote": {
			query: router.Query{Range: &pb.RangeRequest{Key: key}},
			hides: func(node, shardID uint64) bool { return node == 3 && shardID == shardB },
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubbleOf(t, options{seed: testenv.Seed(t), splits: fourShards, hides: run.hides}, func(c *cluster) {
				c.place(shardA, c.nodes[0])
				c.place(shardB, c.nodes[1])
				rev := c.unfinished(c.tb, 200*time.Millisecond)
				run.query.Consistency = router.InShard
				resp, err := c.node(3).router.Read(c.ctx, run.query)
				if err != nil || len(resp.Kvs) != 1 || resp.Kvs[0].ModRevision != rev {
					c.tb.Errorf("the read returned %v, %v; want the put at revision %d", resp, err, rev)
				}
			})
		})
	}
}

// A holder's renewal reads its whole queue with an empty scope. A key lock on another entry must not delay it.
func TestReadInShardIgnoresKeyLocksOutsideItsScope(t *testing.T) {
	bubble(t, func(c *cluster) {
		c.place(shardA, c.nodes[0])
		c.place(shardB, c.nodes[1])
		c.unfinished(c.tb, 200*time.Millisecond)
		_, err := c.node(3).router.Read(c.ctx, router.Query{
			Range: &pb.RangeRequest{Key: []byte("b/"), RangeEnd: []byte("b0")}, Consistency: router.InShard, Scope: new(shard.Scope),
		})
		if err != nil || !c.held("b/x") {
			c.tb.Errorf("the read waited for the key lock: %v", err)
		}
	})
}

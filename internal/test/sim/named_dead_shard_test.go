//go:build integration

package sim

import (
	"errors"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// Otherwise the default compaction would make room for it by dropping the other shards' recent history.
func TestCompactedHistoryOfADeadShardLeavesTheQuota(t *testing.T) {
	bubble(t, func(c *cluster) {
		const size, versions = 10_000, 10
		t, p := c.tb, c.node(1)
		for range versions {
			p.put(t, "a/x", strings.Repeat("v", size))
		}
		c.withoutLeader(shardA)
		if got := p.router.DBSize(); got < versions*size {
			t.Errorf("%d bytes count before the compaction", got)
		}
		p.compactNow(t)
		if got := p.router.DBSize(); got < size || got > 2*size {
			t.Errorf("%d bytes count, want those of one version", got)
		}
	})
}

// A transaction whose primary shard is dead keeps b/x locked.
func TestKeyLockOfADeadPrimaryBlocksOnlyItsKey(t *testing.T) {
	bubble(t, func(c *cluster) {
		t, p, ids := c.tb, c.node(1), c.leasesAt(shardB, 2)
		for i, key := range []string{"b/free", "b/x"} {
			p.grant(t, ids[i], 100)
			p.hang(t, ids[i], key)
		}
		c.withoutLeader(shardA)
		c.attempt(1).prepared(shardB)
		p.put(t, "c/later", "")
		p.put(t, "c/later", "")
		if life, err := p.router.LeaseTimeToLive(t.Context(), &pb.LeaseTimeToLiveRequest{ID: ids[0], Keys: true}); len(life.GetKeys()) != 1 {
			t.Errorf("the keys of an unrelated lease: %v, %v", life, err)
		}
		if life, err := p.router.LeaseTimeToLive(t.Context(), &pb.LeaseTimeToLiveRequest{ID: ids[1], Keys: true}); err == nil {
			t.Errorf("listed a key that the transaction may have detached: %v", life)
		}
		p.compactNow(t)
	})
}

// The change could not reach the dead shard, and every request would wait for that.
func TestUsersDoNotChangeBesideADeadShardWithFullReplication(t *testing.T) {
	bubble(t, func(c *cluster) {
		c.withoutLeader(shardA)
		err := c.node(1).router.ChangeUsers(c.tb.Context(), &pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "r"}})
		if !errors.Is(err, router.ErrShardDown) {
			c.tb.Errorf("got %v, want %v", err, router.ErrShardDown)
		}
	})
}

func TestGatewayPassesADeadRemoteShard(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		t := c.tb
		time.Sleep(2 * time.Second) // the leader reports
		c.net.sever(link{4, 5}, link{5, 4}, link{4, 6}, link{6, 4}, link{5, 6}, link{6, 5})
		c.eventually("the shard is leaderless", func() bool { return len(gate.router.Leaderless()) > 0 })
		time.Sleep(5 * time.Second)

		// Add runs on the goroutine that sends all events of a stream.
		group, began := gate.router.NewWatchGroup(), time.Now()
		defer group.Close()
		group.Add(1, mvcc.WatchOptions{Key: []byte("b/x")})
		if took := time.Since(began); took > 0 {
			t.Errorf("a new watcher blocked its stream for %v", took)
		}

		want := gate.put(t, "a/x", "")
		gate.put(t, "a/x", "")
		if rev, err := gate.router.Retaining(t.Context(), 1); rev != want {
			t.Errorf("compaction by revisions chose %d, want %d: %v", rev, want, err)
		}
	})
}

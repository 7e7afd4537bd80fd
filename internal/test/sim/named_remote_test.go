package sim

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
)

// gateway runs a test on six nodes. Shard A, with the keys below "b", is on the nodes 1 to 3 and led by 1.
// Shard B is on the nodes 4 to 6 and led by 4. Node 5 is the oracle. The gateway is node 1.
func gateway(t *testing.T, fn func(c *cluster, gate *process)) {
	t.Helper()
	copysets(t, 6, func(c *cluster) {
		c.lead(1, 5)
		c.lead(shardA, 1)
		c.lead(shardB, 4)
		c.at(1).put(c.tb, "b/first", "")
		time.Sleep(c.at(1).election())
		fn(c, c.at(1))
	})
}

// lead makes a node the leader of a shard.
func (c *cluster) lead(id, node uint64) {
	c.tb.Helper()
	c.eventually("the node leads", func() bool {
		p := c.leads(id)
		if p != nil && p.node.id != node {
			_ = p.replica(id).Transfer(p.ReplicaOf(id, node))
			time.Sleep(20 * time.Millisecond)
		}
		return p != nil && p.node.id == node
	})
}

// onlyThrough lets the gateway's calls for shard B reach only one provider.
func (c *cluster) onlyThrough(provider uint64) {
	c.setInterfere(func(k call) interference {
		return interference{refuse: k.from == 1 && strings.HasPrefix(k.name, "Provider") && k.to != provider}
	})
}

func (p *process) ranging(req *pb.RangeRequest) *later[*pb.RangeResponse] {
	return meanwhile(func() (*pb.RangeResponse, error) { return p.router.Range(p.ctx, req) })
}

func TestRemoteWriteWithALostResponseIsNotRepeated(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		c.setInterfere(func(k call) interference { return interference{forget: k.name == "ProviderWrite"} })
		if _, err := gate.putting(c.ctx, "b/x", "1").wait(); !errors.Is(err, raft.ErrTimeout) {
			c.tb.Errorf("put: %v, want an unknown outcome", err)
		}
		if found, _ := gate.read(c.tb, "b/x", ""); found["b/x"].GetVersion() != 1 {
			c.tb.Errorf("found %v, want one version", found)
		}
	})
}

func TestGatewayWithoutALinkToTheLeaderUsesAFollower(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		c.net.sever(link{1, 4}, link{4, 1})
		rev := gate.put(c.tb, "b/x", "1")
		if found, _ := gate.read(c.tb, "b/x", ""); found["b/x"].GetModRevision() != rev || c.leads(shardB).node.id != 4 {
			c.tb.Errorf("found %v, want revision %d from under the same leader", found, rev)
		}
	})
}

// A stalled node sends no error. A keepalive must not wait for it until the request timeout.
func TestGatewayLeavesAStalledProvider(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		gate.put(c.tb, "b/x", "1")
		c.setInterfere(func(k call) interference {
			if k.from == 1 && k.to == 4 {
				return interference{before: time.Hour}
			}
			return interference{}
		})
		began := time.Now()
		gate.read(c.tb, "b/x", "")
		if took := time.Since(began); took > 3*gate.election() {
			c.tb.Errorf("the read took %v", took)
		}
	})
}

func TestLaggingProviderDoesNotHideOwnWrite(t *testing.T) {
	reads := map[string]*pb.RangeRequest{
		"one shard":  {Key: []byte("b/x"), Serializable: true},
		"two shards": {Key: []byte("a"), RangeEnd: []byte("c"), Serializable: true, MinModRevision: 1},
	}
	for name, req := range reads {
		t.Run(name, func(t *testing.T) {
			gateway(t, func(c *cluster, gate *process) {
				catchUp := c.lag(shardB, 6)
				gate.put(c.tb, "b/x", "1")
				c.onlyThrough(6)
				read := blocks(c.tb, "a read through a lagging provider", gate.ranging(req))
				catchUp()
				if kvs := must(c.tb, read).Kvs; len(kvs) == 0 || string(kvs[len(kvs)-1].Key) != "b/x" {
					c.tb.Errorf("read %v", kvs)
				}
			})
		})
	}
}

// The transaction's keys are locked through one provider and read through another, which lags.
func TestCompareOnARemoteShardSeesTheLockedValue(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		catchUp := c.lag(shardB, 6)
		c.at(4).put(c.tb, "b/x", "there")
		var prepared atomic.Bool
		c.setInterfere(func(k call) interference {
			if k.from != 1 || k.shard != shardB {
				return interference{}
			}
			if k.name == "ProviderWrite" && !prepared.Swap(true) {
				return interference{}
			}
			return interference{refuse: prepared.Load() && k.name == "ProviderQuery" && k.to != 6}
		})
		txn := gate.txn(c.ctx, putBoth("1", absent("b/x")))
		time.Sleep(200 * time.Millisecond)
		catchUp()
		if must(c.tb, txn).Succeeded {
			c.tb.Error("the compare passed on a value from before the Prepare")
		}
	})
}

// Once a transaction is decided, its keys may change, so its response must not depend on another read.
func TestResponseIsFetchedBeforeTheDecision(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		gate.put(c.tb, "b/x", "old")
		req := puts("a/x")
		req.Success = append(req.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{
			RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("b/x"), PrevKv: true},
		}})
		c.setInterfere(func(k call) interference {
			v := gate.shards()[shardA].Store().View()
			defer v.Close()
			return interference{refuse: k.name == "ProviderQuery" && v.Len() > 0}
		})
		deleted := must(c.tb, gate.txn(c.ctx, req)).Responses[1].GetResponseDeleteRange()
		if len(deleted.PrevKvs) != 1 || string(deleted.PrevKvs[0].Value) != "old" {
			c.tb.Errorf("deleted %v", deleted)
		}
	})
}

// versions checks that a watcher has heard versions 1 to n of one key, each once.
func (w *watcher) versions(tb testing.TB, n int) {
	tb.Helper()
	w.heard(tb, n)
	time.Sleep(time.Second)
	for i, e := range w.events() {
		if e.Kv.Version != int64(i+1) || i >= n {
			tb.Fatalf("event %d is %v", i, e)
		}
	}
}

// watchFromNow returns when the watcher has been created.
func (c *cluster) watchFromNow(p *process, key, end string) *watcher {
	w := c.watchSpan(p, key, end)
	c.eventually("the watcher is created", func() bool { return w.reached() > 0 })
	return w
}

func TestWatchOfARemoteShardMissesNothing(t *testing.T) {
	faults := map[string]func(c *cluster){
		"a frame is lost": func(c *cluster) {
			until := time.Now().Add(50 * time.Millisecond)
			c.setInterfere(func(k call) interference {
				return interference{forget: k.name == "ProviderQuery" && time.Now().Before(until)}
			})
		},
		"the provider dies": func(c *cluster) { c.cutPower(4) },
		"the provider is cut off from its group": func(c *cluster) {
			c.net.sever(link{4, 5}, link{5, 4}, link{4, 6}, link{6, 4})
			c.eventually("another node leads", func() bool { return c.leads(shardB) != nil && c.leads(shardB).node.id != 4 })
		},
		"the provider's replica moves away": func(c *cluster) { c.moveReplica(shardB, 4, 2) },
		"the replica comes to the gateway":  func(c *cluster) { c.moveReplica(shardB, 4, 1) },
		"the shard is split":                func(c *cluster) { c.at(4).splitting("b/m").commits() },
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			gateway(t, func(c *cluster, gate *process) {
				alone, merged := c.watchFromNow(gate, "b/x", ""), c.watchFromNow(gate, "a", "c")
				c.at(6).put(c.tb, "b/x", "1")
				fault(c)
				c.at(6).put(c.tb, "b/x", "2")
				c.at(6).put(c.tb, "b/x", "3")
				alone.versions(c.tb, 3)
				merged.versions(c.tb, 3)
			})
		})
	}
}

func TestWatchFollowsAReplicaThatLeaves(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		w := c.watchFromNow(gate, "a/x", "")
		gate.put(c.tb, "a/x", "1")
		c.moveReplica(shardA, 1, 4)
		c.awaitWiped(1, shardA)
		gate.put(c.tb, "a/x", "2")
		w.versions(c.tb, 2)
	})
}

// A watcher of quiet keys has a cursor above each compaction, so a new feed can continue it.
func TestQuietRemoteWatchSurvivesACompaction(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		w := c.watchFromNow(gate, "b/x", "")
		c.at(6).put(c.tb, "b/other", "1")
		c.at(6).compact(c.tb, c.at(6).put(c.tb, "b/other", "2"))
		time.Sleep(2 * gate.election())
		c.cutPower(4)
		c.at(6).put(c.tb, "b/x", "1")
		w.versions(c.tb, 1)
	})
}

// A write that was acknowledged through another node is not an event for a later watcher.
func TestRemoteWatchBeginsAtThePresent(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		rev := c.at(4).put(c.tb, "b/x", "1")
		g := gate.router.NewWatchGroup()
		defer g.Close()
		if created := g.Add(1, mvcc.WatchOptions{Key: []byte("b/x")}); created < rev {
			c.tb.Errorf("created at %d, after a write at %d", created, rev)
		}
	})
}

// Responses larger than one message arrive whole, and a stream has the same keys, count and limit.
func TestLargeRangesOfARemoteShard(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		for i := range 24 {
			gate.put(c.tb, fmt.Sprintf("b/k%02d", i), string(bytes.Repeat([]byte{byte(i)}, 200<<10)))
		}
		gate.put(c.tb, "a/x", "1")
		for _, req := range []*pb.RangeRequest{
			{Key: []byte("b/k"), RangeEnd: []byte("c")},
			{Key: []byte("b/k"), RangeEnd: []byte("c"), Limit: 13},
			{Key: []byte("a"), RangeEnd: []byte("c"), Limit: 20},
		} {
			want, got := must(c.tb, c.at(4).ranging(req)), must(c.tb, gate.ranging(req))
			streamed := new(pb.RangeResponse)
			err := gate.router.RangeStream(c.ctx, req, 1<<20, func(chunk *pb.RangeResponse) error {
				proto.Merge(streamed, chunk)
				return nil
			})
			want.Header, got.Header, streamed.Header = nil, nil, nil
			if err != nil || !proto.Equal(got, want) || !proto.Equal(streamed, want) {
				c.tb.Errorf("%v: %d and %d keys of %d and %d (%v), want %d of %d",
					req, len(got.Kvs), len(streamed.Kvs), got.Count, streamed.Count, err, len(want.Kvs), want.Count)
			}
		}
	})
}

// A copyset without a quorum stops its own keys and no others.
func TestShardWithoutAQuorumLeavesTheOthers(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		gate.put(c.tb, "b/x", "1")
		time.Sleep(gate.election())
		c.cutPower(4)
		c.cutPower(6)
		gate.put(c.tb, "a/x", "1")
		if _, err := gate.ranging(&pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("c")}).wait(); !errors.Is(err, raft.ErrTimeout) {
			c.tb.Errorf("a read of both shards: %v", err)
		}
		if _, err := gate.router.LeaseLeases(c.ctx, &pb.LeaseLeasesRequest{}); !errors.Is(err, raft.ErrTimeout) {
			c.tb.Errorf("the list of leases: %v", err)
		}
		stale := must(c.tb, gate.ranging(&pb.RangeRequest{Key: []byte("b/x"), Serializable: true}))
		if len(stale.Kvs) != 1 || string(stale.Kvs[0].Value) != "1" {
			c.tb.Errorf("a serializable read: %v", stale)
		}
	})
}

// The stream's other watchers wait while one is created, so unreachable shards must cost one timeout in all.
func TestWatchWaitsForUnreachableShardsConcurrently(t *testing.T) {
	untilShown(t, options{
		seed: testenv.Seed(t), splits: []string{"b", "c", "d"}, snapshotEntries: never, hides: hideAllOnFirst,
	}, func(c *cluster) {
		gate := c.at(1)
		c.setInterfere(func(k call) interference {
			return interference{refuse: k.from == 1 && strings.HasPrefix(k.name, "Provider")}
		})
		g := gate.router.NewWatchGroup()
		defer g.Close()
		create := func(id int64, from, to string) time.Duration {
			began := time.Now()
			g.Add(id, mvcc.WatchOptions{Key: []byte(from), End: []byte(to)})
			return time.Since(began)
		}
		if one, three := create(1, "a", "b"), create(2, "b", "e"); one == 0 || three >= 2*one {
			t.Errorf("one shard took %v, and three took %v", one, three)
		}
	})
}

//go:build integration

package sim

import (
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
)

func TestPastEventsOfSeveralShardsShareABatch(t *testing.T) {
	for name, hides := range map[string]func(node, shardID uint64) bool{"local": nil, "remote": hideAllOnFirst} {
		t.Run(name, func(t *testing.T) {
			untilShown(t, options{seed: testenv.Seed(t), splits: fourShards, snapshotEntries: never, hides: hides}, func(c *cluster) {
				p := c.node(1)
				for _, end := range []string{"c", "e"} {
					first := p.put(c.tb, "a/x", "v")
					c.skipRevision()
					p.put(c.tb, "b/x", "v")
					g := p.router.NewWatchGroup()
					g.Add(1, mvcc.WatchOptions{Key: []byte("a"), End: []byte(end), Start: first})
					b, ok, err := g.Poll()
					for ; !ok && err == nil; b, ok, err = g.Poll() {
						select {
						case <-g.Ready():
						case <-time.After(time.Second):
							c.tb.Fatal("no events")
						}
					}
					if g.Close(); err != nil || len(b.Events) != 2 {
						c.tb.Errorf("up to %s: %v, %v", end, b.Events, err)
					}
				}
			})
		})
	}
}

func TestPastEventsDoNotWaitOutAnOutage(t *testing.T) {
	for name, hides := range map[string]func(node, shardID uint64) bool{"local": nil, "remote": hideAllOnFirst} {
		t.Run(name, func(t *testing.T) {
			untilShown(t, options{seed: testenv.Seed(t), splits: fourShards, snapshotEntries: never, hides: hides}, func(c *cluster) {
				p := c.node(1)
				first := p.put(c.tb, "a/x", "v")
				p.put(c.tb, "b/x", "v")
				time.Sleep(time.Second)
				c.net.setDecide(func(_ link, system bool, m *raftpb.Message) fate { return fate{lose: !system && m.ShardID == shardB} })
				defer c.net.setDecide(nil)
				stuck := meanwhile(func() (*pb.PutResponse, error) {
					return direct.To(p.router).Put(c.ctx, &pb.PutRequest{Key: []byte("b/y")})
				})
				time.Sleep(10 * time.Millisecond)
				p.put(c.tb, "a/y", "v") // shard B cannot resolve this revision
				g := p.router.NewWatchGroup()
				defer g.Close()
				g.Add(1, mvcc.WatchOptions{Key: []byte("a"), End: []byte("c"), Start: first})
				deadline := time.After(1500 * time.Millisecond)
				b, ok, err := g.Poll()
				for ; !ok && err == nil; b, ok, err = g.Poll() {
					select {
					case <-g.Ready():
					case <-deadline:
						c.tb.Fatal("no events")
					}
				}
				if err != nil || len(b.Events) != 2 {
					c.tb.Errorf("got %v, %v", b.Events, err)
				}
				_, _ = stuck.wait()
			})
		})
	}
}

package sim

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// firstBatch returns the first batch of a watch of one key.
func (p *process) firstBatch(tb testing.TB, key string, start int64) mvcc.WatchBatch {
	tb.Helper()
	g := p.router.NewWatchGroup()
	defer g.Close()
	g.Add(watchID, mvcc.WatchOptions{Key: []byte(key), Start: start})
	for {
		b, ok, err := g.Poll()
		if err != nil {
			tb.Fatal(err)
		}
		if ok {
			return b
		}
		<-g.Ready()
	}
}

func TestUnchangedKeyPassesACompactionOfARemoteShard(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		remove := func(key string) {
			w := &router.Write{Request: &pb.DeleteRangeRequest{Key: []byte(key)}}
			if err := gate.write(c.ctx, router.Single, w); err != nil || w.Err != nil {
				c.tb.Fatal(err, w.Err)
			}
		}
		gate.put(c.tb, "b/unchanged", "")
		gate.put(c.tb, "b/recreated", "")
		start := gate.put(c.tb, "b/other", "")
		remove("b/recreated")
		gate.put(c.tb, "b/recreated", "")
		c.compactB()
		remove("b/unchanged")
		check := func(when string) {
			for _, p := range []*process{gate, c.at(4)} {
				if b := p.firstBatch(c.tb, "b/unchanged", start); len(b.Events) != 1 || b.Events[0].Kv.Version != 0 {
					c.tb.Errorf("%s, node %d: got %+v, want the deletion", when, p.node.id, b)
				}
				if b := p.firstBatch(c.tb, "b/recreated", start); b.CompactRev == 0 {
					c.tb.Errorf("%s, node %d: got %+v, want the compaction", when, p.node.id, b)
				}
			}
		}
		check("before a split")
		c.at(4).splitting("b/s").commits()
		check("after a split")
	})
}

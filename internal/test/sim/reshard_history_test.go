//go:build integration

package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
)

// everything returns what clients can read of the history up to revision last: all keys at each revision,
// and the events from revision from on with their previous versions.
func (p *process) everything(tb testing.TB, from, last int64) (all []proto.Message) {
	tb.Helper()
	for rev := max(from-1, 1); rev <= last; rev++ {
		resp, err := p.router.Range(p.ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: rev})
		if compacted := errors.Is(err, mvcc.ErrCompacted); compacted != (rev < from) || err != nil && !compacted {
			tb.Fatalf("revision %d, compacted at %d: %v", rev, from, err)
		}
		all = append(all, &pb.RangeResponse{Kvs: resp.GetKvs()})
	}
	g := p.router.NewWatchGroup()
	defer g.Close()
	g.Add(watchID, mvcc.WatchOptions{Key: []byte{0}, End: []byte{0}, Start: from, PrevKV: true})
	for event := new(mvccpb.Event); event.GetKv().GetModRevision() < last; {
		b, ok, err := g.Poll()
		if err != nil || b.CompactRev != 0 {
			tb.Fatalf("watch from %d: %v, %v", from, b, err)
		}
		if !ok {
			<-g.Ready()
		}
		for _, event = range b.Events {
			all = append(all, event)
		}
	}
	return all
}

// Reshards change nothing that can be read at any retained revision, also on a node that restarts.
func TestReshardsKeepTheHistory(t *testing.T) {
	bubbleOf(t, options{seed: testenv.Seed(t), snapshotEntries: never}, func(c *cluster) {
		t, p := c.tb, c.node(1)
		w, rnd, from := newWorkload(t, c), rand.New(rand.NewPCG(c.options.seed, 7)), int64(1)
		for round := range testenv.Sized(5, 30) {
			first, id := p.put(t, "z", "first"), int64(round+1)
			p.grant(t, id, 600)
			p.hang(t, id, "a/l", "b/l1", "b/l2", "d/l")
			for i := range 30 {
				// Long values are read from disk, and several fill a chunk.
				w.do(p, w.request(rnd, fmt.Sprint(i, strings.Repeat("v", rnd.IntN(2)*rnd.IntN(20_000)))))
			}
			p.revoke(t, id)
			last := p.put(t, "z", "last")
			if round%2 == 1 {
				from = first + rnd.Int64N(last-first)
				p.compact(t, from)
			}
			before, epoch := p.everything(t, from, last), p.cluster.State().Cluster.Epoch
			for c.newestState().Cluster.Epoch == epoch {
				w.reshardOnce(rnd)
			}
			p.holdsKeys(t, len(before[last-max(from-1, 1)].(*pb.RangeResponse).Kvs))
			if err := errors.Join(c.nodes[2].die(round%3 == 0, rnd), c.nodes[2].restart(c.ctx)); err != nil {
				t.Fatal(err)
			}
			for _, q := range []*process{p, c.node(3)} {
				after := q.everything(t, from, last)
				if len(after) != len(before) {
					t.Fatalf("round %d: node %d has %d responses and events, want %d", round, q.node.id, len(after), len(before))
				}
				for i := range after {
					if !proto.Equal(after[i], before[i]) {
						t.Fatalf("round %d: node %d has %.500v, want %.500v", round, q.node.id, after[i], before[i])
					}
				}
			}
		}
	})
}

// A copy reopens its iterators every 10,000 versions. It loses none at those borders.
func TestSplitOfManyKeys(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, p, rev := c.tb, c.node(1), int64(0)
		const perHalf, perTxn = 10_500, 700
		for half := range 2 {
			for i := 0; i < perHalf; i += perTxn {
				names := make([]string, perTxn)
				for j := range names {
					names[j] = fmt.Sprintf("b/%c%d.%d", 'a'+j%26, half, i+j)
				}
				rev = must(t, p.txn(c.ctx, puts(names...))).Header.Revision
			}
			if half == 0 {
				if _, err := p.router.Compact(c.ctx, &pb.CompactionRequest{Revision: p.put(t, "a", "1"), Physical: true}); err != nil {
					t.Fatal(err)
				}
			}
		}
		c.splitB().commits()
		resp, err := p.router.Range(c.ctx, &pb.RangeRequest{Key: []byte("b"), RangeEnd: []byte("c"), Revision: rev, CountOnly: true})
		if err != nil || resp.Count != 2*perHalf {
			t.Errorf("%v, %v", resp, err)
		}
	})
}

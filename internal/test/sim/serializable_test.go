package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// The bounds of docs/guarantees.md, at the default election timeout.
const (
	serializableAge  = 3 * time.Second
	serializableWait = 4*time.Second + 500*time.Millisecond
)

func serializableRange(key, end string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end), Serializable: true}
}

// readBy sends req as a range request, a transaction or a stream.
func (p *process) readBy(ctx context.Context, kind int, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	switch kind % 3 {
	case 0:
		return p.router.Range(ctx, req)
	case 1:
		resp, err := direct.To(p.router).Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: req}}}})
		if err != nil {
			return nil, err
		}
		return &pb.RangeResponse{Header: resp.Header, Kvs: resp.Responses[0].GetResponseRange().Kvs}, nil
	}
	all := new(pb.RangeResponse)
	return all, p.router.RangeStream(ctx, req, 100, func(chunk *pb.RangeResponse) error {
		if all.Kvs = append(all.Kvs, chunk.Kvs...); chunk.Header != nil {
			all.Header = chunk.Header
		}
		return nil
	})
}

// datedKey is a key that was written once.
type datedKey struct {
	key string
	rev int64
	at  time.Time
}

// writeDated writes to shards A and B for about six seconds, with gaps in the revisions. Shards C and D stay idle.
func (c *cluster) writeDated(ctx context.Context) (written []datedKey) {
	for i := range 30 {
		time.Sleep(time.Duration(c.rnd.IntN(400)) * time.Millisecond)
		if c.rnd.IntN(5) == 0 {
			c.skipRevision()
		}
		a, b := fmt.Sprint("a/", i), fmt.Sprint("b/", i)
		keys := [][]string{{a}, {a}, {b}, {a, b}}[c.rnd.IntN(4)]
		resp := must(c.tb, c.node(1+c.rnd.Uint64N(3)).txn(ctx, puts(keys...)))
		for _, key := range keys {
			written = append(written, datedKey{key, resp.Header.Revision, time.Now()})
		}
	}
	return written
}

// wantRecent checks that reads are prompt, and return the exact state at a revision that includes the writes before since.
func (p *process) wantRecent(ctx context.Context, written []datedKey, since time.Time) {
	c := p.node.c
	began, first := time.Now(), c.rnd.IntN(3)
	limit := serializableWait
	if c.options.hides != nil {
		limit += 2 * p.election()
	}
	for i := range 6 {
		end := []string{"e", "b"}[i/3]
		resp, err := p.readBy(ctx, first+i, serializableRange("a", end))
		if err != nil || time.Since(began) > limit {
			c.tb.Fatalf("seed %d: read %d ended after %v: %v", c.options.seed, i, time.Since(began), err)
		}
		var got, want []string
		for _, kv := range resp.Kvs {
			got = append(got, string(kv.Key))
		}
		for _, w := range written {
			if w.key < end && (w.rev <= resp.Header.Revision || w.at.Before(since)) {
				want = append(want, w.key)
			}
		}
		if slices.Sort(want); !slices.Equal(got, want) {
			c.tb.Fatalf("seed %d: read %d at revision %d returned %v, want %v", c.options.seed, i, resp.Header.Revision, got, want)
		}
	}
}

func TestSerializableReadsWithoutAQuorum(t *testing.T) {
	silence := func(which func(system bool, shard uint64) bool) func(*cluster) {
		return func(c *cluster) {
			c.net.setDecide(func(_ link, system bool, m *raftpb.Message) fate { return fate{lose: which(system, m.ShardID)} })
		}
	}
	isolate := func(c *cluster) { c.net.sever(c.linksOf(1)...) }
	all := silence(func(bool, uint64) bool { return true })
	one := silence(func(system bool, shard uint64) bool { return !system && shard == shardC })
	oracle := silence(func(system bool, _ uint64) bool { return system })
	for name, run := range map[string]struct {
		fault func(*cluster)
		hides func(node, shardID uint64) bool
	}{
		"isolated": {isolate, nil}, "one shard": {one, nil}, "system shard": {oracle, nil},
		"remote": {all, hideOnTwo}, "one remote shard": {one, hideAllOnFirst}, "remote, system shard": {oracle, hideOnTwo},
		"lost provider": {func(c *cluster) { all(c); c.net.sever(c.linksOf(2)...) }, hideAllOnFirst},
	} {
		t.Run(name, func(t *testing.T) {
			for round := range uint64(testenv.Sized(2, 40)) {
				o := options{seed: testenv.Seed(t) + round, splits: fourShards, snapshotEntries: never, tick: liveTick, hides: run.hides}
				untilShown(t, o, func(c *cluster) {
					p := c.node(1)
					p.enableUsers(c.tb)
					ctx := p.as(c.tb, auth.Root)
					written := c.writeDated(ctx)
					run.fault(c)
					p.router.Revision()
					p.putting(ctx, "z", "may stall")
					p.wantRecent(ctx, written, time.Now().Add(-serializableAge))
				})
			}
		})
	}
}

func TestSerializableReadWaitsForASlowShard(t *testing.T) {
	resharding(t, func(c *cluster) {
		catchUp := c.lag(shardB, 3)
		c.node(1).put(c.tb, "b/x", "v")
		c.node(3).put(c.tb, "a/x", "v")
		read := c.node(3).ranging(serializableRange("a", "e"))
		time.Sleep(20 * c.node(3).election())
		catchUp()
		if got := must(c.tb, read); got.Count != 2 {
			c.tb.Errorf("read %v", got)
		}
	})
}

func TestSerializableReadsCostFewMessages(t *testing.T) {
	o := options{seed: testenv.Seed(t), splits: strings.Split("bcdefghijklmnop", ""), snapshotEntries: never, tick: liveTick}
	bubbleOf(t, o, func(c *cluster) {
		var closings calls
		c.setInterfere(func(k call) interference {
			if k.name == "CloseRevision" || k.name == "CloseRevisions" {
				closings.next()
			}
			return interference{}
		})
		inFiveSeconds := func(step func()) int {
			before := closings.made()
			for range 25 {
				step()
				time.Sleep(200 * time.Millisecond)
			}
			return closings.made() - before
		}
		put := func() { c.node(1).put(c.tb, "a/x", "v") }
		gaps := func() { c.skipRevision(); put() }
		inFiveSeconds(gaps) // the leaders establish their claims
		if n := inFiveSeconds(gaps); n == 0 || n > 2*6 {
			c.tb.Errorf("%d calls, want one per follower and second", n)
		}
		time.Sleep(2 * time.Second)
		if idle, busy := inFiveSeconds(func() {}), inFiveSeconds(put); idle+busy > 0 {
			c.tb.Errorf("%d calls while idle, and %d for writes without gaps", idle, busy)
		}
	})
}

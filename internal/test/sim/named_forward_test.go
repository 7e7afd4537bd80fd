package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	raftpb "github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/mvcc"
)

// In these tests node 1 forwards commands for shard B to node 3.

// forwarding is coordinated with batches that stay open until every runnable goroutine has joined.
func forwarding(t *testing.T, fn func(c *cluster, gate *process)) {
	t.Helper()
	coordinated(t, func(c *cluster) {
		c.node(1).put(c.tb, "b/ready", "")
		c.setStall(func(_, _ uint64, at string) time.Duration {
			if at == "joining" {
				return time.Microsecond
			}
			return 0
		})
		fn(c, c.node(1))
	})
}

// countForwards counts the forwarding calls, and interferes with the first.
func (c *cluster) countForwards(first interference) *calls {
	made := new(calls)
	c.setInterfere(func(k call) interference {
		if k.step(shardB) && made.next() == 1 {
			return first
		}
		return interference{}
	})
	return made
}

// puttingMany puts n keys concurrently.
func (p *process) puttingMany(ctx context.Context, n int, value string) (puts []*later[*pb.PutResponse]) {
	for i := range n {
		puts = append(puts, p.putting(ctx, fmt.Sprint("b/many/", i), value))
	}
	return puts
}

// appliedOnce checks that each put of puttingMany has applied once, at the revision that its caller got.
func (p *process) appliedOnce(tb testing.TB, puts []*later[*pb.PutResponse]) {
	tb.Helper()
	for i, put := range puts {
		if _, err := put.wait(); err != nil {
			tb.Fatalf("put %d: %v", i, err)
		}
	}
	found, _ := p.read(tb, "b/many/", "b/many0")
	for i, put := range puts {
		if kv, rev := found[fmt.Sprint("b/many/", i)], put.resp.Header.Revision; kv.GetVersion() != 1 || kv.ModRevision != rev {
			tb.Errorf("put %d got revision %d, but its key has version %d at %d", i, rev, kv.GetVersion(), kv.GetModRevision())
		}
	}
}

func TestForwardBatchCalls(t *testing.T) {
	for name, tc := range map[string]struct {
		puts, size, calls int
		first             interference
	}{
		"count bound":    {puts: 300, calls: 2},
		"byte bound":     {puts: 40, size: 4000, calls: 3},
		"large commands": {puts: 5, size: 5000, calls: 5},
		"lost request":   {puts: 20, calls: 2, first: interference{refuse: true}},
		"lost response":  {puts: 20, calls: 1, first: interference{forget: true}},
	} {
		t.Run(name, func(t *testing.T) {
			forwarding(t, func(c *cluster, gate *process) {
				forwards := c.countForwards(tc.first)
				// The gateway's replica learns the outcomes only after the call has ended.
				time.AfterFunc(30*time.Millisecond, c.drop(shardB, func(l link, m *raftpb.Message) bool { return l.to == 1 && entries(l, m) }))
				gate.appliedOnce(c.tb, gate.puttingMany(c.ctx, tc.puts, strings.Repeat("v", tc.size)))
				// Retries need not share a call.
				if n := forwards.made(); n < tc.calls || n > tc.calls && !tc.first.refuse {
					c.tb.Errorf("%d calls, want %d", n, tc.calls)
				}
			})
		})
	}
}

func TestForwardBatchSurvivesItsLeader(t *testing.T) {
	for name, lost := range map[string]func(link, *raftpb.Message) bool{"replicated": acknowledgements, "not replicated": entries} {
		t.Run(name, func(t *testing.T) {
			forwarding(t, func(c *cluster, gate *process) {
				heal := c.drop(shardB, lost)
				puts := gate.puttingMany(c.ctx, 20, "")
				time.Sleep(30 * time.Millisecond)
				if err := c.nodes[2].die(false, nil); err != nil {
					c.tb.Fatal(err)
				}
				heal()
				gate.appliedOnce(c.tb, puts)
			})
		})
	}
}

// One command of a batch fails when it applies, and another meets a key lock at the leader.
func TestForwardBatchKeepsOutcomesApart(t *testing.T) {
	forwarding(t, func(c *cluster, gate *process) {
		holder := c.attempt(1)
		holder.prepared(shardA, shardB)
		forwards := c.countForwards(interference{})
		free := gate.puttingMany(c.ctx, 10, "")
		synctest.Wait()
		blocked := gate.putting(c.ctx, "b/x", "")
		synctest.Wait()
		if _, err := direct.To(gate.router).Put(c.ctx, &pb.PutRequest{Key: []byte("b/absent"), IgnoreValue: true}); !errors.Is(err, mvcc.ErrKeyNotFound) {
			c.tb.Errorf("put without a value: %v", err)
		}
		gate.appliedOnce(c.tb, free)
		if !c.held("b/x") {
			c.tb.Error("the other commands waited for the key lock")
		}
		holder.abort(shardA)
		holder.abort(shardB)
		_, err := blocked.wait()
		if found, _ := gate.read(c.tb, "b/x", ""); err != nil || found["b/x"].GetVersion() != 1 || forwards.made() != 2 {
			c.tb.Errorf("the blocked put left %v after %d calls: %v", found["b/x"], forwards.made(), err)
		}
	})
}

func TestForwardBatchDropsCancelledPutsAtAKeyLock(t *testing.T) {
	forwarding(t, func(c *cluster, gate *process) {
		c.unfinished(c.tb, 300*time.Millisecond)
		ctx, cancel := context.WithTimeout(c.ctx, 20*time.Millisecond)
		defer cancel()
		for range 8 {
			gate.putting(ctx, "b/x", "cancelled")
		}
		gate.put(c.tb, "b/x", "kept")
		time.Sleep(100 * time.Millisecond)
		if found, _ := gate.read(c.tb, "b/x", ""); found["b/x"].GetVersion() != 2 {
			c.tb.Errorf("a cancelled put has applied: %v", found["b/x"])
		}
	})
}

// Callers leave while the leader waits for the batch's revisions.
func TestForwardBatchIsDroppedWithItsLastCaller(t *testing.T) {
	forwarding(t, func(c *cluster, gate *process) {
		c.setInterfere(func(k call) interference {
			if k.name == "Ask" {
				return interference{before: 50 * time.Millisecond}
			}
			return interference{}
		})
		abandon := func() {
			ctx, cancel := context.WithCancel(c.ctx)
			time.AfterFunc(20*time.Millisecond, cancel)
			gate.puttingMany(ctx, 10, "")
		}
		abandon()
		time.Sleep(200 * time.Millisecond)
		if found, _ := gate.read(c.tb, "b/many/", "b/many0"); len(found) > 0 {
			c.tb.Errorf("%d abandoned puts have applied", len(found))
		}
		abandon()
		gate.put(c.tb, "b/stays", "")
	})
}

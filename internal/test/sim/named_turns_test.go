//go:build integration

package sim

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// slowestPut returns the highest latency of a client that puts keys one after another.
func (p *process) slowestPut(tb testing.TB, key string) (slowest time.Duration) {
	tb.Helper()
	for range 50 {
		began := time.Now()
		p.put(tb, key, "v")
		slowest = max(slowest, time.Since(began))
	}
	return slowest
}

// crowd has eight clients put keys on the four shards, each the given number of times.
func (p *process) crowd(tb testing.TB, puts int) {
	tb.Helper()
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			for range puts {
				if _, err := p.putting(tb.Context(), fmt.Sprintf("%c/%d", 'a'+i%4, i), "v").wait(); err != nil {
					tb.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

// Shard A stalls in a turn that it shares with shard B, and its clients keep sending. B's latency stays that of an idle node.
func TestStalledShardDelaysNoOther(t *testing.T) {
	for _, at := range []string{"no quorum", "numbers", "batch", "propose", "apply"} {
		t.Run(at, func(t *testing.T) {
			// The long tick keeps A's leader in place without a quorum.
			bubbleOf(t, options{seed: testenv.Seed(t), splits: fourShards, snapshotEntries: never, tick: 100 * time.Millisecond}, func(c *cluster) {
				p := c.node(1)
				p.put(c.tb, "b/x", "the oracle raises its limit")
				usual := p.slowestPut(c.tb, "b/x")
				p.crowd(c.tb, 10)
				_, resume := c.stallOnce(1, shardA, at)
				if at == "no quorum" {
					resume = c.drop(shardA, entries)
				}
				defer resume()
				ctx, cancel := context.WithCancel(c.ctx)
				defer cancel()
				stalled := p.putting(ctx, "a/x", "v")
				c.wg.Go(func() {
					for pause(ctx, 200*time.Microsecond) {
						p.putting(ctx, "a/x", "v")
					}
				})
				if got := p.slowestPut(c.tb, "b/x"); got > usual+3500*time.Microsecond {
					c.tb.Errorf("as A stalled, a put took %v instead of %v and one turn", got, usual)
				}
				if got := p.slowestPut(c.tb, "b/x"); got > usual+500*time.Microsecond {
					c.tb.Errorf("beside the stalled shard, a put took %v instead of %v", got, usual)
				}
				select {
				case <-stalled.done:
					c.unshown("shard A did not stall: %v", stalled.err)
				default:
				}
				resume()
				must(c.tb, stalled)
			})
		})
	}
}

func TestShardsShareOracleRequests(t *testing.T) {
	withQuietShards(t, func(c *cluster) {
		c.place(shardmap.SystemShard, c.nodes[1])
		var requests calls
		c.setInterfere(func(k call) interference {
			return interference{forget: k.name == "Ask" && k.count > 0 && requests.next() == 20}
		})
		c.node(3).read(c.tb, "\x00", "\x00")
		w := c.watchAll(c.node(3))
		const puts = 50
		c.node(1).crowd(c.tb, puts)
		if n := requests.made(); n > 2*puts {
			c.tb.Errorf("%d rounds of puts on four shards took %d requests", puts, n)
		}
		events := w.heard(c.tb, 8*puts)
		for i, e := range events[1:] {
			if before := events[i].Kv.ModRevision; e.Kv.ModRevision <= before {
				c.tb.Fatalf("revision %d follows %d", e.Kv.ModRevision, before)
			}
		}
	})
}

// The oracle must know each shard's term to refute a claim, and each shard's revisions for reads of quiet shards.
func TestSharedRequestRecordsEveryShard(t *testing.T) {
	bubble(t, func(c *cluster) {
		oracle := c.node(2).cluster
		const term = 1000
		all := raft.JoinPortions([]raft.Portion{
			{ShardID: shardA, Term: term, Count: 1},
			{ShardID: shardB, Term: term + 1, Confined: true, Count: 2},
			{ShardID: shardC, Term: term + 2, Confined: true, Count: 3},
		})
		block := must(c.tb, meanwhile(func() (raft.Block, error) { return oracle.Ask(c.ctx, all.Count, all.Leading) }))
		now := must(c.tb, meanwhile(func() (raft.Block, error) { return oracle.Ask(c.ctx, 0, raft.Leading{}) }))
		for id, offset := range map[uint64]int64{shardA: 0, shardB: 2, shardC: 5, shardD: 0} {
			if got, want := now.Activity.Of(id), block.First+offset; got != want {
				c.tb.Errorf("shard %d may change at %d, want %d", id, got, want)
			}
		}
		since, _, err := oracle.CheckClaims(c.ctx, nil)
		if err != nil {
			c.tb.Fatal(err)
		}
		for p := range all.Portions(all.Count) {
			deposed := raft.Leading{ShardID: p.ShardID, Term: p.Term - 1}
			_, proved, err := oracle.CheckClaims(c.ctx, []raft.Claim{{Leading: p.Leading, Since: since}, {Leading: deposed, Since: since}})
			if err != nil || !proved[0] || proved[1] {
				c.tb.Errorf("shard %d: the claims of its leader and the previous one gave %v, %v", p.ShardID, proved, err)
			}
		}
	})
}

// A lone write must not wait for the shard's other commands to commit, whether or not they need revisions.
func TestWriteOverlapsThoseInFlight(t *testing.T) {
	const oneWay = 50 * time.Millisecond
	for name, others := range map[string]func(ctx context.Context, c *cluster){
		"two puts": func(ctx context.Context, c *cluster) {
			c.node(1).putting(ctx, "b/1", "v")
			time.Sleep(time.Millisecond) // keeps the two oracle requests in order
			c.node(1).putting(ctx, "b/2", "v")
		},
		"a stream of grants": func(ctx context.Context, c *cluster) {
			for i, id := range c.leasesAt(shardB, 300) {
				c.wg.Go(func() {
					if pause(ctx, time.Duration(i)*5*time.Millisecond) {
						_, _ = c.node(1).router.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 600})
					}
				})
			}
			time.Sleep(10 * oneWay)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubbleOf(t, options{seed: testenv.Seed(t), splits: fourShards, snapshotEntries: never, tick: 100 * time.Millisecond}, func(c *cluster) {
				c.place(shardmap.SystemShard, c.nodes[1])
				c.node(1).put(c.tb, "b/x", "the oracle raises its limit")
				c.net.mu.Lock()
				c.net.far = oneWay
				c.net.mu.Unlock()
				ctx, cancel := context.WithCancel(c.ctx)
				defer cancel()
				others(ctx, c)
				time.Sleep(10 * time.Millisecond)
				began := time.Now()
				c.node(1).put(c.tb, "b/x", "v")
				// One round trip each for the oracle, for room in the log and for replication.
				if took := time.Since(began); took > 7*oneWay {
					c.tb.Errorf("the put took %v", took)
				}
			})
		})
	}
}

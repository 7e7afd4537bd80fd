//go:build integration

package sim

import (
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestNodeWithSlowLinksStopsLeading(t *testing.T) {
	for _, oneWay := range []time.Duration{80 * time.Millisecond, 400 * time.Millisecond} {
		withDisks(t, options{splits: fourShards}, func(c *cluster) {
			p, id := c.node(2), c.leaseAt(shardA)
			p.grant(c.tb, id, 5)
			c.slowLinks(1, oneWay)
			began := time.Now()
			writing := meanwhile(func() (lastSlow time.Duration, err error) {
				for ; err == nil && time.Since(began) < 12*time.Second; time.Sleep(50 * time.Millisecond) {
					at := time.Now()
					if _, err = direct.To(p.router).Put(c.ctx, &pb.PutRequest{Key: []byte("a")}); time.Since(at) > oneWay {
						lastSlow = time.Since(began)
					}
				}
				return lastSlow, err
			})
			p.keepAlive(c.tb, "", id, 12*time.Second)
			lastSlow, err := writing.wait()
			c.tb.Logf("%v each way: normal after %v", oneWay, lastSlow)
			if time.Sleep(15 * time.Second); err != nil || lastSlow > 10*time.Second || c.leaderships()[1] > 0 {
				c.tb.Fatalf("error %v, leaderships %v", err, c.leaderships())
			}
			c.slowLinks(1, 0)
			c.awaitLeaders(30*time.Second, 1, 2, 3)
		})
	}
}

func TestSlowNetworkMovesNoLeader(t *testing.T) {
	withDisks(t, options{}, func(c *cluster) {
		c.net.setFar(200 * time.Millisecond)
		c.wantStableLeaders()
	})
}

// A starved node sees its probes and fsyncs finish late. The same latencies count after the starvation has ended.
func TestCPUStarvationIsNeitherSlowLinksNorASlowDisk(t *testing.T) {
	var waits [nodes + 1]atomic.Int64
	withDisks(t, options{cpuWait: func(node uint64) time.Duration { return time.Duration(waits[node].Load()) }}, func(c *cluster) {
		waits[1].Store(int64(40 * time.Millisecond))
		c.slowLinks(1, 80*time.Millisecond)
		c.slowDisk(1, 120*time.Millisecond)
		wantSlow := func(want bool) {
			for began := time.Now(); time.Since(began) < 8*time.Second; time.Sleep(liveTick) {
				c.node(2).put(c.tb, "a", "")
			}
			if p := c.node(1).member.Placement; p.LinksSlow() != want || p.DiskSlow() != want {
				c.tb.Fatalf("slow links: %v, slow disk: %v, want %v", p.LinksSlow(), p.DiskSlow(), want)
			}
		}
		wantSlow(false)
		waits[1].Store(0)
		wantSlow(true)
	})
}

func TestRandomSlowLinks(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 40)) {
		run(t, options{seed: first + round, splits: fourShards, snapshotEntries: 400},
			faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5},
			chaos{links: 200 * time.Millisecond, transfers: 300 * time.Millisecond, cuts: 2 * time.Second}, 4, 3*time.Second)
	}
}

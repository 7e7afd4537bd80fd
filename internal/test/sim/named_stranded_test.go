//go:build integration

package sim

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/router"
)

// stranded does what a node does for its lock streams: it surveys shard B until a read barrier passes.
func (p *process) stranded(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 4*time.Second)
	defer cancel()
	go func() {
		defer cancel()
		_, _ = p.router.Read(ctx, router.Query{Range: &pb.RangeRequest{Key: []byte("b/x")}, Consistency: router.InShard})
	}()
	for timing.Sleep(ctx, 250*time.Millisecond) {
		if p.router.Stranded(ctx, shardB) {
			return true
		}
	}
	return false
}

func TestOnlyAPartitionedNodeIsStranded(t *testing.T) {
	for name, run := range map[string]struct {
		fault func(c *cluster)
		want  []uint64
	}{
		"isolated follower": {func(c *cluster) { c.net.sever(around(3)...) }, []uint64{3}},
		"isolated leader":   {func(c *cluster) { c.net.sever(around(1)...) }, []uint64{1}},
		"endless election":  {func(c *cluster) { c.withoutLeader(shardB) }, nil},
		"stuck replica": {func(c *cluster) {
			c.slowApply(3, shardB, 3*time.Second)
			c.node(1).put(c.tb, "b/x", "v")
		}, []uint64{3}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(c *cluster) {
				run.fault(c)
				var nodes sync.WaitGroup
				for id := uint64(1); id <= 3; id++ {
					nodes.Go(func() {
						if got := c.node(id).stranded(c.tb.Context()); got != slices.Contains(run.want, id) {
							c.tb.Errorf("node %d is stranded: %v", id, got)
						}
					})
				}
				nodes.Wait()
				c.net.heal()
			})
		})
	}
}

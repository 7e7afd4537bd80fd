package node

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/node/tracing"
	"github.com/latchkey-db/latchkey/internal/peer/remote"
	"github.com/latchkey-db/latchkey/internal/placement/reports"
)

// traceFlushTimeout bounds how long an unreachable collector delays a stop.
const traceFlushTimeout = time.Second

// LeaseExpired passes a shard's lease expiry to the lock metrics.
func (m *metrics) LeaseExpired(id int64, shared bool) { m.locks.LeaseExpired(id, shared) }

// KeyDetached passes the removal of a leased key to the lock metrics.
func (m *metrics) KeyDetached(id int64, key []byte, rev int64) { m.locks.KeyDetached(id, key, rev) }

// shareLockMetrics passes holds and expiries to other nodes while nodes may lack replicas, until ctx ends.
func (n *Node) shareLockMetrics(ctx context.Context) {
	periodic.Run(ctx, reports.Interval, func() {
		state := n.cluster.State()
		if !state.Partial() && !n.member.Board.Shortage() {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, reports.Interval)
		defer cancel()
		others := slices.DeleteFunc(slices.Collect(maps.Keys(state.Nodes)), func(node uint64) bool { return node == n.member.Roster.Self() })
		var sending sync.WaitGroup
		for node, batch := range n.metrics.locks.Flush(others, n.lockMeasurer) {
			sending.Go(func() { _ = remote.SendLockMetrics(ctx, n.member.Network, node, batch) }) // a lost batch only lowers the counts
		}
		sending.Wait()
	})
}

// lockMeasurer returns the node that leads a key's shard, or 0 if this node has a replica of it.
func (n *Node) lockMeasurer(key string) uint64 {
	layout := n.replicas.Layout()
	id := layout.State.Map.Owner(keys.Position([]byte(key)))
	if report, _ := n.member.Board.Shard(id); layout.Shards[id] == nil && report.Node != n.member.Roster.Self() {
		return report.Node
	}
	return 0
}

func (n *Node) openTracing(o *Options) (err error) {
	if c := o.Config.Tracing; c.Enabled {
		n.tracer, err = tracing.Start(tracing.Config{
			Address: c.Address, Service: c.ServiceName, Instance: cmp.Or(c.InstanceID, o.Config.Name), Version: config.Version,
			PerMillion: c.SamplingRate, Log: o.Log,
		})
	}
	return err
}

// withTracing adds the tracer, if there is one, to the API's configuration.
func (n *Node) withTracing(c api.Config) api.Config {
	if n.tracer != nil {
		c.Tracing, c.CallTracing = n.tracer.Handler(), n.tracer.Calls
	}
	return c
}

func (n *Node) closeTracing() {
	if n.tracer != nil {
		ctx, cancel := context.WithTimeout(context.Background(), traceFlushTimeout)
		defer cancel()
		n.tracer.Stop(ctx)
	}
}

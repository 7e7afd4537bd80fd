package node

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc/stats"

	"github.com/latchkey-db/latchkey/internal/config"
	"github.com/latchkey-db/latchkey/internal/tracing"
)

// traceFlushTimeout bounds how long an unreachable collector delays a stop.
const traceFlushTimeout = time.Second

// LeaseExpired passes a shard's lease expiry to the lock metrics.
func (m *metrics) LeaseExpired(id int64) { m.locks.LeaseExpired(id) }

// KeyDetached passes the removal of a leased key to the lock metrics.
func (m *metrics) KeyDetached(id int64, key []byte, rev int64) { m.locks.KeyDetached(id, key, rev) }

func (n *Node) openTracing(o *Options) (err error) {
	if c := o.Config.Tracing; c.Enabled {
		n.tracer, err = tracing.Start(tracing.Config{
			Address: c.Address, Service: c.ServiceName, Instance: cmp.Or(c.InstanceID, o.Config.Name), Version: config.Version(),
			PerMillion: c.SamplingRate, Log: o.Log,
		})
	}
	return err
}

// tracingHandler returns nil if tracing is disabled.
func (n *Node) tracingHandler() stats.Handler {
	if n.tracer == nil {
		return nil
	}
	return n.tracer.Handler()
}

func (n *Node) closeTracing() {
	if n.tracer != nil {
		ctx, cancel := context.WithTimeout(context.Background(), traceFlushTimeout)
		defer cancel()
		n.tracer.Stop(ctx)
	}
}

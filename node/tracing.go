package node

import (
	"cmp"
	"context"
	"time"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/tracing"
)

// traceFlushTimeout bounds how long an unreachable collector delays a stop.
const traceFlushTimeout = time.Second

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

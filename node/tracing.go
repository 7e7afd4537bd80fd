package node

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/tracing"
)

// traceFlushTimeout bounds how long an unreachable collector delays a stop.
const traceFlushTimeout = time.Second

// startTracer returns nil unless the flags enable tracing.
func startTracer(flags *config.Config, log *slog.Logger) (*tracing.Tracer, error) {
	c := flags.Tracing
	if !c.Enabled {
		return nil, nil
	}
	return tracing.Start(tracing.Config{
		Address: c.Address, Service: c.ServiceName, Instance: cmp.Or(c.InstanceID, flags.Name), Version: config.Version,
		PerMillion: c.SamplingRate, Log: log,
	})
}

// stopTracer flushes and stops a result of startTracer.
func stopTracer(tracer *tracing.Tracer) {
	if tracer == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), traceFlushTimeout)
	defer cancel()
	tracer.Stop(ctx)
}

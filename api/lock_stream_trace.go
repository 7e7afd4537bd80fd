package api

import (
	"context"
	"math/rand/v2"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/stats"
)

// callTracer traces a share of a stream's calls. It samples them itself, because even an unsampled span is expensive.
type callTracer struct {
	handler stats.Handler
	share   float64
}

func newCallTracer(stream context.Context, c *Config) (t callTracer) {
	if c.CallTracing != nil {
		t.handler, t.share = c.CallTracing(stream)
	} else if c.Tracing != nil {
		t.handler, t.share = c.Tracing, 1
	}
	return t
}

// start begins a trace span if the call is sampled. The caller must then call end with the call's error. Otherwise end is nil.
func (t callTracer) start(ctx context.Context, method string) (_ context.Context, end func(error)) {
	if t.share == 0 || rand.Float64() >= t.share {
		return ctx, nil
	}
	// A stream can last for weeks, so its span is not the parent.
	traced := t.handler.TagRPC(trace.ContextWithSpanContext(ctx, trace.SpanContext{}), &stats.RPCTagInfo{FullMethodName: method})
	began := time.Now()
	return traced, func(err error) {
		t.handler.HandleRPC(traced, &stats.End{BeginTime: began, EndTime: time.Now(), Error: err})
	}
}

// Package tracing exports a span for each gRPC call to an OpenTelemetry collector.
//
// This package is not a public API.
package tracing

import (
	"context"
	"fmt"
	"log/slog"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	"go.opentelemetry.io/otel/sdk/trace"
	oteltrace "go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
)

// Config describes the collector and the node.
type Config struct {
	// Address is the collector's host:port, for OTLP over gRPC without TLS.
	Address string
	// Service, Instance and Version identify the node in its spans.
	Service, Instance, Version string
	// PerMillion is the sampling rate of calls that carry no sampling decision.
	PerMillion int
	// Log receives export failures.
	Log *slog.Logger
}

// Tracer exports spans in the background. It drops them if the collector cannot keep up.
type Tracer struct {
	provider *trace.TracerProvider
	// share is the sampling rate, and presampled traces the calls that have been chosen at that rate.
	share      float64
	presampled stats.Handler
}

// Start returns a tracer without waiting for the collector.
func Start(c Config) (*Tracer, error) {
	exporter, err := otlptracegrpc.New(context.Background(), otlptracegrpc.WithInsecure(), otlptracegrpc.WithEndpoint(c.Address))
	if err != nil {
		return nil, fmt.Errorf("create trace exporter for --distributed-tracing-address %q: %w", c.Address, err)
	}
	export := trace.WithSpanProcessor(trace.NewBatchSpanProcessor(loggingExporter{exporter, c.Log}))
	node := trace.WithResource(resource.NewSchemaless(
		attribute.String("service.name", c.Service),
		attribute.String("service.instance.id", c.Instance),
		attribute.String("service.version", c.Version),
	))
	share := float64(c.PerMillion) / 1e6
	return &Tracer{
		provider: trace.NewTracerProvider(export, node, trace.WithSampler(trace.ParentBased(trace.TraceIDRatioBased(share)))),
		share:    share, presampled: newHandler(trace.NewTracerProvider(export, node, trace.WithSampler(trace.AlwaysSample()))),
	}, nil
}

// Handler returns the handler that traces a gRPC server's calls.
func (t *Tracer) Handler() stats.Handler { return newHandler(t.provider) }

// Calls implements api.Config.CallTracing. The calls of a stream with a trace context follow its decision.
func (t *Tracer) Calls(stream context.Context) (_ stats.Handler, share float64) {
	header := propagation.HeaderCarrier{"Traceparent": metadata.ValueFromIncomingContext(stream, "traceparent")}
	switch parent := oteltrace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), header)); {
	case !parent.IsValid():
		share = t.share
	case parent.IsSampled():
		share = 1
	}
	return t.presampled, share
}

func newHandler(provider *trace.TracerProvider) stats.Handler {
	return otelgrpc.NewServerHandler(
		otelgrpc.WithTracerProvider(provider),
		otelgrpc.WithMeterProvider(noop.NewMeterProvider()),
		otelgrpc.WithPropagators(propagation.TraceContext{}),
	)
}

// Stop exports the remaining spans while ctx lasts.
func (t *Tracer) Stop(ctx context.Context) {
	_ = t.provider.Shutdown(ctx) // an unreachable collector is no failure of the node
}

// loggingExporter reports failures to the node's log instead of OpenTelemetry's global handler.
type loggingExporter struct {
	trace.SpanExporter

	log *slog.Logger
}

// ExportSpans exports a batch, or drops it.
func (e loggingExporter) ExportSpans(ctx context.Context, spans []trace.ReadOnlySpan) error {
	if err := e.SpanExporter.ExportSpans(ctx, spans); err != nil {
		e.log.LogAttrs(ctx, slog.LevelWarn, "cannot export traces", slog.Int("spans", len(spans)), slog.String("error", err.Error()))
	}
	return nil
}

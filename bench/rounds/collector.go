package main

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"

	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
)

// collector is an OTLP server on loopback that counts the spans of acquires.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer

	addr     string
	acquires atomic.Int64
	server   *grpc.Server
	serving  sync.WaitGroup
}

func startCollector() (*collector, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	c := &collector{addr: l.Addr().String(), server: grpc.NewServer()}
	collectorpb.RegisterTraceServiceServer(c.server, c)
	c.serving.Go(func() { _ = c.server.Serve(l) }) // a failure shows as missing spans
	return c, nil
}

// stop does nothing if c is nil.
func (c *collector) stop() {
	if c != nil {
		c.server.Stop()
		c.serving.Wait()
	}
}

// Export receives a batch of spans.
func (c *collector) Export(_ context.Context, r *collectorpb.ExportTraceServiceRequest) (*collectorpb.ExportTraceServiceResponse, error) {
	for _, resource := range r.GetResourceSpans() {
		for _, scope := range resource.GetScopeSpans() {
			for _, span := range scope.GetSpans() {
				if strings.HasSuffix(span.GetName(), "/Acquire") {
					c.acquires.Add(1)
				}
			}
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

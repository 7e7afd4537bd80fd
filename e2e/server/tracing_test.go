//go:build integration

package server

import (
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// collector is an OTLP server that keeps "service/instance name" of each span by trace ID.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer

	addr  string
	mu    sync.Mutex
	spans map[string]string
}

func newCollector(t *testing.T) *collector {
	t.Helper()
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "50") // milliseconds between the server's exports
	l, err := net.Listen("tcp", "127.0.0.1:0")
	c := &collector{addr: harness.Must(t, l, err).Addr().String(), spans: make(map[string]string)}
	server := grpc.NewServer()
	collectorpb.RegisterTraceServiceServer(server, c)
	go server.Serve(l)
	t.Cleanup(server.Stop)
	return c
}

func (c *collector) Export(_ context.Context, r *collectorpb.ExportTraceServiceRequest) (*collectorpb.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, group := range r.ResourceSpans {
		resource := make(map[string]string)
		for _, a := range group.Resource.Attributes {
			resource[a.Key] = a.Value.GetStringValue()
		}
		for _, scope := range group.ScopeSpans {
			for _, span := range scope.Spans {
				c.spans[hex.EncodeToString(span.TraceId)] = resource["service.name"] + "/" + resource["service.instance.id"] + " " + span.Name
			}
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

// await waits until the spans pass a check.
func (c *collector) await(ctx context.Context, t *testing.T, check func(spans map[string]string) error) {
	t.Helper()
	harness.Must(t, 0, harness.UntilDone(ctx, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		return check(c.spans)
	}))
}

// At the default rate, the server traces only the calls that their callers have sampled.
func TestTracingFollowsTheCaller(t *testing.T) {
	c := newCollector(t)
	s := harness.Serve(t, "--enable-distributed-tracing", "--distributed-tracing-address="+c.addr)
	id := func(digit string) string { return strings.Repeat(digit, 32) }
	parent := func(digit, sampled string) string { return "00-" + id(digit) + "-00f067aa0ba902b7-0" + sampled }
	acquire := func(name, traceparent string) {
		body := `{"lock_key":"` + name + `","lease_time_ms":60000}`
		if resp := postJSON(s.Bound(), t, "http://"+s.Addr+"/api/v1/locks/acquire", body, "Traceparent", traceparent); resp["acquired"] != true {
			t.Errorf("acquire with traceparent %q: %v", traceparent, resp)
		}
	}
	acquire("unsampled", parent("9", "0"))
	acquire("malformed", "größe")
	acquire("sampled", parent("1", "1"))
	postJSON(s.Bound(), t, "http://"+s.Addr+"/v3/kv/range", `{"key":"aw=="}`, "Traceparent", parent("2", "1"))
	_, err := s.KV.Put(metadata.AppendToOutgoingContext(s.Bound(), "traceparent", parent("3", "1")), &pb.PutRequest{Key: []byte("k")})
	harness.Must(t, 0, err)

	c.await(s.Bound(), t, func(spans map[string]string) error {
		if diff := cmp.Diff(map[string]string{
			id("1"): "latchkey/default latchkey.v1.Locks/Acquire",
			id("2"): "latchkey/default etcdserverpb.KV/Range",
			id("3"): "latchkey/default etcdserverpb.KV/Put",
		}, spans); diff != "" {
			return fmt.Errorf("spans (-want +got):\n%s", diff)
		}
		return nil
	})
}

func TestTracingSamples(t *testing.T) {
	c := newCollector(t)
	s := harness.Serve(t, "--enable-distributed-tracing", "--distributed-tracing-address="+c.addr,
		"--distributed-tracing-sampling-rate=1000000", "--distributed-tracing-service-name=locks", "--distributed-tracing-instance-id=seven")
	s.Put("k", "v")
	c.await(s.Bound(), t, func(spans map[string]string) error {
		for _, span := range spans {
			if span == "locks/seven etcdserverpb.KV/Put" {
				return nil
			}
		}
		return fmt.Errorf("no span of the put among %v", spans)
	})
}

// At a rate of one half, the spans of a stream's calls show that each was sampled once.
func TestTracingSamplesGroupedCalls(t *testing.T) {
	const calls = 400
	c := newCollector(t)
	s := harness.Serve(t, "--enable-distributed-tracing", "--distributed-tracing-address="+c.addr, "--distributed-tracing-sampling-rate=500000")
	sampled, unsampled := strings.Repeat("1", 32), strings.Repeat("2", 32)
	for n, parent := range []string{"00-" + unsampled + "-00f067aa0ba902b7-00", "", "00-" + sampled + "-00f067aa0ba902b7-01"} {
		stream, err := latchkeyv1.NewLockStreamClient(s.Conn).Open(metadata.AppendToOutgoingContext(s.Bound(), "traceparent", parent))
		harness.Must(t, 0, err)
		batch := new(latchkeyv1.CallBatch)
		for i := range uint64(calls) {
			r := &latchkeyv1.AcquireRequest{LockKey: fmt.Sprint(n, "-", i), LeaseTimeMs: 60000}
			batch.Calls = append(batch.Calls, &latchkeyv1.Call{Id: i + 1, Request: &latchkeyv1.Call_Acquire{Acquire: r}})
		}
		harness.Must(t, 0, stream.Send(batch))
		for done := 0; done < calls; {
			got, err := stream.Recv()
			done += len(harness.Must(t, got, err).GetResults())
		}
	}
	c.await(s.Bound(), t, func(spans map[string]string) error {
		const acquire = "latchkey/default latchkey.v1.Locks/Acquire"
		n := len(slices.DeleteFunc(slices.Collect(maps.Values(spans)), func(name string) bool { return name != acquire }))
		if spans[sampled] != acquire || spans[unsampled] != "" || n < calls/3 || n > calls*2/3 { // over six standard deviations
			return fmt.Errorf("%d traces; with a sampled parent %q, with an unsampled one %q", n, spans[sampled], spans[unsampled])
		}
		return nil
	})
	if series := lockSeries(t, s.Addr); series[`stream_calls_total{path="grouped",reason="`] != 3*calls {
		t.Errorf("not all calls were grouped: %v", series)
	}
}

func TestTracingWithoutACollector(t *testing.T) {
	s := harness.Serve(t, "--enable-distributed-tracing", "--distributed-tracing-address="+harness.FreeAddr(t),
		"--distributed-tracing-sampling-rate=1000000")
	s.Put("k", "v")
	harness.InTime(t, "the stop", harness.Promptly, func() { harness.Must(t, 0, s.Terminate()) })
}

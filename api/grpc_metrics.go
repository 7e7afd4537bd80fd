package api

import (
	"errors"
	"slices"
	"sync"
	"time"

	middleware "github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// grpcMetrics are the grpc_server_* metrics. go-grpc-middleware's provider has the same ones, but looks up four sets
// of labels per call and can count only a call that it wraps.
type grpcMetrics struct {
	started, handled, received, sent *prometheus.CounterVec
	// seconds has the latency histograms. It is nil unless Config.ExtensiveMetrics is set.
	seconds *prometheus.HistogramVec
	// methods maps full method names to their *methodMetrics.
	methods sync.Map
}

func newGRPCMetrics(registry prometheus.Registerer, extensive bool) (*grpcMetrics, error) {
	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	var errs []error
	counter := func(name, help string, more ...string) *prometheus.CounterVec {
		v := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "grpc_server_" + name, Help: help}, slices.Concat(labels, more))
		errs = append(errs, registry.Register(v))
		return v
	}
	m := &grpcMetrics{
		started:  counter("started_total", "gRPC calls that have started."),
		handled:  counter("handled_total", "gRPC calls that have ended, by status code.", "grpc_code"),
		received: counter("msg_received_total", "gRPC messages received."),
		sent:     counter("msg_sent_total", "gRPC messages sent."),
	}
	if extensive {
		m.seconds = prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "grpc_server_handling_seconds", Help: "Duration of gRPC calls in seconds; only with --metrics extensive.",
		}, labels)
		errs = append(errs, registry.Register(m.seconds))
	}
	return m, errors.Join(errs...)
}

// initialize creates the series of all methods of a server.
func (m *grpcMetrics) initialize(server *grpc.Server) {
	for service, info := range server.GetServiceInfo() {
		for _, method := range info.Methods {
			var stream *grpc.StreamServerInfo
			if method.IsClientStream || method.IsServerStream {
				stream = &grpc.StreamServerInfo{IsClientStream: method.IsClientStream, IsServerStream: method.IsServerStream}
			}
			m.of("/"+service+"/"+method.Name, stream)
		}
	}
}

// of returns the series of a method. stream is nil for a unary one.
func (m *grpcMetrics) of(fullMethod string, stream *grpc.StreamServerInfo) *methodMetrics {
	found, _ := m.methods.Load(fullMethod)
	if known, ok := found.(*methodMetrics); ok {
		return known
	}
	call := middleware.NewServerCallMeta(fullMethod, stream, nil)
	labels := prometheus.Labels{"grpc_type": string(call.Typ), "grpc_service": call.Service, "grpc_method": call.Method}
	series := &methodMetrics{
		started: m.started.With(labels), received: m.received.With(labels), sent: m.sent.With(labels), handled: m.handled.MustCurryWith(labels),
	}
	for _, code := range middleware.AllCodes {
		series.handled.WithLabelValues(code.String())
	}
	series.succeeded = series.handled.WithLabelValues(codes.OK.String())
	if m.seconds != nil {
		series.seconds = m.seconds.With(labels)
	}
	m.methods.Store(fullMethod, series)
	return series
}

func (m *grpcMetrics) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	series, began := m.of(info.FullMethod, info), time.Now()
	series.started.Inc()
	err := handler(srv, countedStream{ss, series})
	series.end(time.Since(began), err)
	return err
}

// methodMetrics are the series of one method.
type methodMetrics struct {
	started, received, sent, succeeded prometheus.Counter
	handled                            *prometheus.CounterVec
	// seconds records the latency of calls. It is nil unless Config.ExtensiveMetrics is set.
	seconds prometheus.Observer
}

// beginUnary counts the start of n unary calls.
func (m *methodMetrics) beginUnary(n int) {
	m.started.Add(float64(n))
	m.received.Add(float64(n))
}

func (m *methodMetrics) end(took time.Duration, err error) {
	if m.seconds != nil {
		m.seconds.Observe(took.Seconds())
	}
	if err == nil {
		m.succeeded.Inc()
		return
	}
	st, ok := status.FromError(err)
	if !ok {
		st = status.FromContextError(err)
	}
	m.handled.WithLabelValues(st.Code().String()).Inc()
}

// countSuccess increments a counter if err is nil, and returns err.
func countSuccess(c prometheus.Counter, err error) error {
	if err == nil {
		c.Inc()
	}
	return err
}

type countedStream struct {
	grpc.ServerStream

	series *methodMetrics
}

// SendMsg counts the message.
func (s countedStream) SendMsg(m any) error {
	return countSuccess(s.series.sent, s.ServerStream.SendMsg(m))
}

// RecvMsg counts the message.
func (s countedStream) RecvMsg(m any) error {
	return countSuccess(s.series.received, s.ServerStream.RecvMsg(m))
}

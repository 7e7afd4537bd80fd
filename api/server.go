package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/soheilhy/cmux"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/test/bufconn"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/api/callmux"
	"github.com/latchkey-db/latchkey/internal/base/accept"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/lock/deadlock"
)

// headerTimeout bounds how long a connection may take to show what it speaks, and
// an HTTP request to send its header.
const headerTimeout = 5 * time.Minute

// pipeBytes is how much a connection in the process buffers in each direction.
const pipeBytes = 64 << 10

// streamWorkers is how many goroutines wait for calls of gRPC clients, so that their stacks
// have grown already: what a call needs is far more than a new goroutine has, and to
// copy it takes longer than many a call. Calls beyond get goroutines of their own. They take turns, and each collection
// of memory halves the stacks of those that wait: with more of them most would have to grow again for their next call.
const streamWorkers = 64

// connWindow is how much clients may send on a connection before the server tells them that it has read some: as much as
// gRPC would come to on a long and fast way. To find out how much a way takes gRPC sends a ping, and gets an answer, for
// almost every message. How much of a stream may wait to be read is bounded apart.
const connWindow = 16 << 20

// Server serves the API on any number of listeners.
type Server struct {
	config Config
	// grpc serves the connections of clients, and inner what comes in by HTTP,
	// over pipe. Both have the same services.
	grpc, inner *grpc.Server
	pipe        *bufconn.Listener
	// gateway is nil where it is disabled.
	gateway *gateway
	// http has the server of HTTP for each traffic that has any.
	http      map[Traffic]*http.Server
	health    *health.Server
	streams   *streams
	timeline  timeline
	conns     *connections
	limiter   *limiter
	mux       *callmux.Server
	passwords passwordWork
	// locks are behind Lock and Election.
	locks *lock.Service
	log   *slog.Logger
	// What is measured.
	watches     *watchMetrics
	maintenance *maintenanceMetrics
	clients     *clientMetrics
	times       requestTimes
	paths       callPaths

	// background counts the goroutine that watches for the leader, which
	// stopWatching ends, and the one that serves the pipe.
	background   sync.WaitGroup
	stopWatching context.CancelFunc

	// mu protects what follows.
	mu sync.Mutex
	// serving counts the running calls of Serve.
	serving sync.WaitGroup
	// handlers counts the HTTP requests that are served.
	handlers sync.WaitGroup
	// stopped is set by Stop, and cut when it lets no more HTTP requests in.
	stopped, httpClosed bool
}

// ErrServerStopped is returned by Serve when the server is stopped.
var ErrServerStopped = errors.New("api: server stopped")

// NewServer returns a server that accepts nothing yet. The caller stops it, also
// where it never served.
func NewServer(c Config) (*Server, error) {
	c, err := c.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Server{
		config:      c,
		health:      health.NewServer(),
		streams:     newStreams(c.Log),
		watches:     newWatchMetrics(),
		maintenance: newMaintenanceMetrics(),
		clients:     newClientMetrics(),
		times:       newRequestTimes(),
		paths:       newCallPaths(),
		log:         c.Log,
		conns:       newConnections(c.Budgets),
		http:        make(map[Traffic]*http.Server),
	}
	s.times.measure(&s.config.Backend)
	meterReads(&s.config)
	metrics, err := newGRPCMetrics(c.Metrics, c.ExtensiveMetrics)
	if err != nil {
		return nil, fmt.Errorf("register gRPC metrics: %w", err)
	}
	codec, err := newCountingCodec(c.Metrics)
	if err != nil {
		return nil, err
	}
	services := s.services() // before the metrics that read them, since the registry may already be served
	if err := s.registerMetrics(); err != nil {
		return nil, err
	}
	s.limiter = &limiter{config: &s.config, gate: services.gate, codec: codec}
	steps := &interceptors{
		limiter: s.limiter, cluster: c.Backend.Cluster, leases: c.Backend.Leases, streams: s.streams, metrics: metrics, clients: s.clients, log: s.log,
		requests: newRequestLog(s.log, services.gate, c.SlowRequest), hints: hints{leaders: c.Leaders, gate: services.gate},
	}
	s.grpc = grpc.NewServer(append(s.options(steps, codec, c.MaxConcurrentStreams), grpc.NumStreamWorkers(streamWorkers))...)
	register := func(server *grpc.Server) {
		g := limitedRegistrar{server, s.limiter}
		services.register(g)
		for _, service := range c.Mounts {
			service.Register(g, host{gate: services.gate, requests: steps.requests})
		}
	}
	register(s.grpc)
	s.mux = newCallMux(&s.config)
	latchkeyv1.RegisterLockStreamServer(s.grpc, &lockStreamService{
		mux: s.mux, steps: steps, kv: services.kv, locks: services.locks, paths: s.paths,
	})
	metrics.initialize(s.grpc)
	// All clients of the gateway share one connection, which no client's bound may
	// hold up.
	s.inner = grpc.NewServer(s.options(steps, codec, math.MaxUint32)...)
	register(s.inner)
	s.pipe = bufconn.Listen(pipeBytes)
	if !c.DisableGateway {
		if s.gateway, err = newGateway(s.pipe.DialContext, c.MaxRequestBytes+messageOverhead, c.Log); err != nil {
			return nil, err
		}
	}
	handlers, err := s.httpHandlers(services.locks, steps)
	if err != nil {
		return nil, err
	}
	for t, h := range handlers {
		s.http[t] = &http.Server{
			Handler:           s.counted(h),
			ReadHeaderTimeout: headerTimeout,
			ConnContext:       withTLS,
			Protocols:         t.protocols(),
			HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: int(min(c.MaxConcurrentStreams, math.MaxInt32))},
			ErrorLog:          slog.NewLogLogger(c.Log.Handler(), slog.LevelDebug),
		}
	}
	s.startBackground()
	return s, nil
}

// startBackground starts the goroutines that Stop ends.
func (s *Server) startBackground() {
	c := &s.config
	ctx, cancel := context.WithCancel(context.Background())
	s.stopWatching = cancel
	s.background.Go(func() { s.streams.watchLeader(ctx, c.Backend.Cluster, c.ElectionTimeout) })
	s.background.Go(func() {
		s.timeline.follow(ctx, c.Backend.Maintenance, func() bool { return c.Backend.Cluster.Leader() != 0 })
	})
	s.background.Go(func() { s.served("pipe", s.inner.Serve(s.pipe)) })
	s.background.Go(func() { s.watchBudgets(ctx) })
}

// options are those of a gRPC server on whose connections at most most calls run at
// a time.
func (s *Server) options(steps *interceptors, codec *countingCodec, most uint32) []grpc.ServerOption {
	options := steps.options()
	if s.config.Tracing != nil {
		options = append(options, grpc.StatsHandler(s.config.Tracing))
	}
	return append(options,
		grpc.Creds(peerCredentials{insecure.NewCredentials()}),
		grpc.ForceServerCodecV2(codec),
		grpc.ChainStreamInterceptor(s.paceEvents),
		grpc.MaxRecvMsgSize(s.config.MaxRequestBytes+messageOverhead),
		grpc.MaxSendMsgSize(math.MaxInt32),
		grpc.MaxConcurrentStreams(most),
		grpc.StaticConnWindowSize(connWindow),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: s.config.PingMinTime}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: s.config.PingInterval, Timeout: s.config.PingTimeout}),
		// Stop returns when no handler runs any more.
		grpc.WaitForHandlers(true),
	)
}

// Serve accepts connections from l and serves t on them, without TLS, until Stop,
// after which it returns ErrServerStopped, or until l fails. It closes l.
func (s *Server) Serve(l net.Listener, t Traffic) error {
	return s.serve(l, func(tracked net.Listener) error {
		switch t {
		case GRPCTraffic:
			return s.grpc.Serve(tracked)
		case HTTPTraffic, MetricsTraffic:
			return s.http[t].Serve(tracked)
		case AllTraffic:
		}
		mux := cmux.New(tracked)
		mux.SetReadTimeout(headerTimeout)
		grpcListener := mux.Match(cmux.HTTP2())
		httpListener := mux.Match(cmux.Any())

		var servers sync.WaitGroup
		servers.Go(func() { s.served("grpc", s.grpc.Serve(grpcListener)) })
		servers.Go(func() { s.served("http", s.http[t].Serve(httpListener)) })
		defer servers.Wait()
		return mux.Serve()
	})
}

// serve calls run with l, whose connections the server can find to close them.
func (s *Server) serve(l net.Listener, run func(net.Listener) error) error {
	s.mu.Lock()
	if s.stopped {
		s.mu.Unlock()
		_ = l.Close()
		return ErrServerStopped
	}
	s.serving.Add(1)
	s.mu.Unlock()
	defer s.serving.Done()

	err := run(&trackedListener{Listener: accept.Retrying(l, s.log), conns: s.conns})

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return ErrServerStopped
	}
	return fmt.Errorf("accept connections: %w", err)
}

// served is told that one of the two servers of a listener has returned.
func (s *Server) served(protocol string, err error) {
	s.log.LogAttrs(context.Background(), slog.LevelDebug, "serving ended",
		slog.String("protocol", protocol), slog.Any("error", err))
}

// Waits tells another node what clients wait for in calls here: lock.Service.Waits.
func (s *Server) Waits(clients []string) []deadlock.Wait { return s.locks.Waits(clients) }

// Stop ends the server: running streams end as etcd ends them, running calls may
// finish while ctx lasts, and what is left then is cut off. It returns when no
// goroutine of the server runs any more. A stopped server can't serve again.
func (s *Server) Stop(ctx context.Context) {
	s.mu.Lock()
	s.stopped = true
	s.mu.Unlock()

	s.stopWatching()
	s.health.Shutdown()
	s.streams.end()

	drained := make(chan struct{})
	go func() {
		defer close(drained)
		s.grpc.GracefulStop()
	}()
	for _, h := range s.http {
		if err := h.Shutdown(ctx); err != nil {
			_ = h.Close()
		}
	}
	s.awaitHandlers(ctx)
	select {
	case <-drained:
	case <-ctx.Done():
		s.log.LogAttrs(ctx, slog.LevelWarn, "in-flight requests were aborted")
	}
	s.closeConns()
	s.grpc.Stop()
	<-drained
	if s.gateway != nil {
		s.gateway.close()
	}
	s.inner.Stop()
	s.handlers.Wait()
	s.mux.Close()
	s.locks.Close()
	s.serving.Wait()
	s.streams.readers.Wait()
	s.background.Wait()
}

// awaitHandlers lets no more HTTP requests in, and waits while ctx lasts for those
// that are served, websockets included.
func (s *Server) awaitHandlers(ctx context.Context) {
	s.mu.Lock()
	s.httpClosed = true
	s.mu.Unlock()
	served := make(chan struct{})
	go func() {
		defer close(served)
		s.handlers.Wait()
	}()
	select {
	case <-served:
	case <-ctx.Done():
	}
}

// closeConns closes every open connection, those included that have not shown
// yet what they speak and so belong to neither server.
func (s *Server) closeConns() {
	for _, c := range s.conns.all() {
		_ = c.Close()
	}
}

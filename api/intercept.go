package api

import (
	"context"
	"log/slog"
	"path"
	"runtime/debug"
	"time"
	"unicode/utf8"

	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/recovery"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/api/apierr"
)

// interceptors are the steps that every call passes before its service.
type interceptors struct {
	limiter  *limiter
	cluster  Cluster
	check    clusterCheck
	routes   Routes
	streams  *streams
	metrics  *grpcMetrics
	clients  *clientMetrics
	log      *slog.Logger
	requests *requestLog
	hints    hints
}

// unary is the interceptor of unary calls.
func (i *interceptors) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (_ any, err error) {
	defer i.recoverTo(ctx, &err)
	if err := i.check.call(ctx); err != nil {
		return nil, err
	}
	resp, err := i.serve(ctx, info.FullMethod, req, handler)
	if err == nil { // a failed call gets no routing hint, because its caller may be unauthenticated
		i.hints.addTrailer(ctx, req)
	}
	return resp, err
}

// serve admits and runs a unary call or a single call of a lock stream. It converts the handler's error to a status,
// which the metrics and the logs record. They see a panic as an error too.
func (i *interceptors) serve(ctx context.Context, method string, req any, handler grpc.UnaryHandler) (resp any, err error) {
	run := func() (err error) {
		defer i.recoverTo(ctx, &err)
		if err = i.admitCalls(ctx, req, 1); err == nil {
			resp, err = callOf(ctx).serve(ctx, req, handler)
		}
		return apierr.Status(err)
	}
	o := i.observe(method, 1)
	if target, details, ok := audited(req); ok {
		err = i.requests.audit(ctx, path.Base(method), target, details, run)
	} else {
		err = run()
	}
	o.end(ctx, req, err)
	return resp, err
}

// options returns the server options that install the steps.
func (i *interceptors) options() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.UnaryInterceptor(i.unary),
		grpc.ChainStreamInterceptor(
			i.metrics.stream,
			i.logStream,
			recovery.StreamServerInterceptor(recovery.WithRecoveryHandlerContext(i.recovered)),
			i.admitStream,
		),
	}
}

// recoverTo turns a panic into an error. The caller must defer it directly.
func (i *interceptors) recoverTo(ctx context.Context, err *error) {
	if p := recover(); p != nil { //nolint:revive // this function is the deferred one
		*err = i.recovered(ctx, p)
	}
}

// recovered logs a handler's panic and returns the error for the client.
func (i *interceptors) recovered(ctx context.Context, p any) error {
	i.log.LogAttrs(ctx, slog.LevelError, "a call panicked",
		slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
	return apierr.ErrPanic
}

// observation records the metrics and logs of unary calls of one method that started together.
type observation struct {
	steps  *interceptors
	method string
	series *methodMetrics
	began  time.Time
}

// observe counts the start of n calls. The caller must call end once for each.
func (i *interceptors) observe(method string, n int) observation {
	series := i.metrics.of(method, nil)
	series.beginUnary(n)
	return observation{steps: i, method: method, series: series, began: time.Now()}
}

func (o *observation) end(ctx context.Context, req any, err error) {
	took := time.Since(o.began)
	o.steps.requests.ended(ctx, req, o.method, took, err)
	o.steps.logFailure(ctx, o.method, err)
	o.series.end(took, countSuccess(o.series.sent, err))
}

func (i *interceptors) logStream(
	srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler,
) error {
	err := handler(srv, ss)
	i.logFailure(ss.Context(), info.FullMethod, err)
	return err
}

func (i *interceptors) logFailure(ctx context.Context, method string, err error) {
	if err != nil && i.log.Enabled(ctx, slog.LevelDebug) {
		i.log.LogAttrs(ctx, slog.LevelDebug, "a call failed", slog.String("method", method), slog.Any("error", err))
	}
}

// admitCalls applies etcd's learner, client version and require-leader checks to n unary calls. req represents all of them.
func (i *interceptors) admitCalls(ctx context.Context, req any, n int) error {
	if i.cluster.IsLearner() && !forLearner(req) {
		return apierr.ErrForLearner
	}
	if err := i.admit(ctx, "unary", n); err != nil {
		return err
	}
	if requiresLeader(ctx) && i.cluster.Leader() == 0 {
		return apierr.ErrNoLeader
	}
	return nil
}

func (i *interceptors) admitStream(
	srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler,
) error {
	if err := i.check.call(ss.Context()); err != nil {
		return err
	}
	if i.cluster.IsLearner() && info.FullMethod != pb.Maintenance_Snapshot_FullMethodName {
		return apierr.ErrForLearner
	}
	if err := i.admit(ss.Context(), "stream", 1); err != nil {
		return err
	}
	needsLeader, renews := requiresLeader(ss.Context()), info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName
	if needsLeader && i.cluster.Leader() == 0 && (!renews || !i.routes.KnowsDataLeader()) {
		return apierr.ErrNoLeader
	}
	c, err := i.limiter.begin(ss.Context())
	if err != nil {
		return err
	}
	defer c.end()
	ctx, err := c.admitStream(info.FullMethod)
	if err != nil {
		return err
	}
	// A keepalive stream watches the leaders itself.
	ctx, done, err := i.streams.open(ctx, needsLeader && !renews)
	if err != nil {
		return err
	}
	defer done()
	if !info.IsClientStream {
		ss = singleRequestStream{ss, i.limiter.codec}
	}
	return apierr.Status(handler(srv, &openStream{ServerStream: ss, ctx: ctx}))
}

// forLearner reports whether a learner serves a request. The rule is etcd's.
func forLearner(req any) bool {
	switch r := req.(type) {
	case *pb.StatusRequest:
		return true
	case *pb.RangeRequest:
		return r.GetSerializable()
	}
	return false
}

// admit validates the client version of n calls, and counts them. kind is "unary" or "stream".
func (i *interceptors) admit(ctx context.Context, kind string, n int) error {
	version := noVersion
	if values := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey); len(values) > 0 {
		version = values[0]
	}
	if !utf8.ValidString(version) {
		return apierr.ErrInvalidClientAPIVersion
	}
	i.clients.count(kind, version, n)
	return nil
}

// requiresLeader reports whether the client wants to be served only while there is a leader.
func requiresLeader(ctx context.Context) bool {
	leader := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(leader) > 0 && leader[0] == rpctypes.MetadataHasLeader
}

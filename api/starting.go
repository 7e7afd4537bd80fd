package api

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/router"
)

// Starting returns the MetricsTraffic handler for a node that has no Server yet. It reports alive but not ready.
func Starting(metrics prometheus.Gatherer, browsers BrowserNames, log *slog.Logger) (http.Handler, error) {
	// The checks use a throwaway registry, because the Server registers the same metrics later.
	checks, err := newHealthChecks(startingNode{}, &Config{Metrics: prometheus.NewRegistry(), RequestTimeout: DefaultRequestTimeout, Log: log})
	if err != nil {
		return nil, err
	}
	routes := routeTable{"/metrics": promhttp.HandlerFor(metrics, promhttp.HandlerOpts{})}
	checks.install(routes)
	return browsers.guard(routes.mux()), nil
}

// Handler returns the HTTP handler for t, for use in the caller's own http.Server. Stop waits for its requests.
func (s *Server) Handler(t Traffic) (http.Handler, error) {
	h := s.http[t]
	if h == nil {
		return nil, fmt.Errorf("serve HTTP: traffic type %d does not include HTTP", t)
	}
	return h.Handler, nil
}

// startingNode is the checkedNode of a node without a Server.
type startingNode struct{}

// AwaitCaughtUp fails with "no leader".
func (startingNode) AwaitCaughtUp(context.Context) error { return apierr.ErrNoLeader }

// ReadAsServer fails with "no leader".
func (startingNode) ReadAsServer(context.Context, router.Query) (*pb.RangeResponse, error) {
	return nil, apierr.ErrNoLeader
}

// ReadOwn succeeds, so that liveness probes pass.
func (startingNode) ReadOwn(context.Context) error { return nil }

// OwnKey is nil, because ReadAsServer reads no key.
func (startingNode) OwnKey() []byte { return nil }

// LeaseOutOfSpace returns false, because no shard is known yet.
func (startingNode) LeaseOutOfSpace(int64) bool { return false }

// Leader returns 0, for no leader.
func (startingNode) Leader() uint64 { return 0 }

// Alarms returns no alarms.
func (startingNode) Alarms() []*pb.AlarmMember { return nil }

// IsLearner returns false, because the node's role is not known yet.
func (startingNode) IsLearner() bool { return false }

package api

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/contract"
)

// Starting returns what is served as MetricsTraffic while a node has no server yet: it is
// alive and not ready.
func Starting(metrics prometheus.Gatherer, log *slog.Logger) (http.Handler, error) {
	// What the checks measure counts from the server on.
	c := Config{
		Backend: contract.Backend{Store: emptyBackend{}, Maintenance: emptyBackend{}, Cluster: emptyBackend{}},
		Metrics: prometheus.NewRegistry(), RequestTimeout: DefaultRequestTimeout, Log: log,
	}
	checks, err := newHealthChecks(&c)
	if err != nil {
		return nil, err
	}
	routes := routeTable{"/metrics": promhttp.HandlerFor(metrics, promhttp.HandlerOpts{})}
	checks.install(routes)
	return routes.mux(), nil
}

// Handler returns what the server serves as t by HTTP, for a server of the caller's. Stop
// waits for what it serves.
func (s *Server) Handler(t Traffic) (http.Handler, error) {
	h := s.http[t]
	if h == nil {
		return nil, fmt.Errorf("serve HTTP: traffic type %d does not include HTTP", t)
	}
	return h.Handler, nil
}

// emptyBackend is the layers below before they are there, as far as health checks ask.
type emptyBackend struct {
	contract.Store
	contract.Maintenance
	contract.Cluster
}

// Read finds no leader.
func (emptyBackend) Read(context.Context, contract.Query) (*pb.RangeResponse, error) {
	return nil, errNoLeader
}

// ReadOwn finds nothing that could be broken.
func (emptyBackend) ReadOwn(context.Context) error { return nil }

// OwnKey is nil, because Read reads no key.
func (emptyBackend) OwnKey() []byte { return nil }

// Leader is nobody.
func (emptyBackend) Leader() uint64 { return 0 }

// Alarms are none.
func (emptyBackend) Alarms() []*pb.AlarmMember { return nil }

// IsLearner is not known, and so does not keep anybody from being ready.
func (emptyBackend) IsLearner() bool { return false }

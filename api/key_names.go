package api

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/latchkey-db/latchkey/keyspace"
)

const (
	// keyLabel is the only metric label whose values are key names.
	keyLabel = "prefix"
	// keyNamesTimeout bounds the check of a page's caller, so that a scrape during an outage still gets the other series.
	keyNamesTimeout = 3 * time.Second
)

// showsKeyNames reports whether a page of the client port that needs no login may show key names to its caller.
// With authentication, the caller must be allowed to read every key. Only the check of such a caller waits for a leader.
func (s *Server) showsKeyNames(r *http.Request) bool {
	ctx, cancel := context.WithTimeout(r.Context(), keyNamesTimeout)
	defer cancel()
	gate := s.config.Keyspace.Gate
	users, err := gate.Users(ctx)
	if err != nil {
		return false
	}
	if !users.Enabled {
		return gate.IsCurrent(users)
	}
	if token := r.Header.Get("Authorization"); token != "" {
		ctx = metadata.NewIncomingContext(ctx, metadata.Pairs(rpctypes.TokenFieldNameSwagger, token))
	}
	if r.TLS != nil {
		ctx = peer.NewContext(ctx, &peer.Peer{AuthInfo: credentials.TLSInfo{State: *r.TLS}})
	}
	return gate.Require(ctx, keyspace.NeedReadAll) == nil
}

// serveClientMetrics serves /metrics on the client port. It omits the series with key names unless the caller may see them.
func (s *Server) serveClientMetrics(w http.ResponseWriter, r *http.Request) {
	visible := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := s.config.Metrics.Gather()
		if slices.ContainsFunc(families, namesKeys) && !s.showsKeyNames(r) {
			families = slices.DeleteFunc(families, namesKeys)
		}
		return families, err
	})
	promhttp.HandlerFor(visible, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}

// namesKeys reports whether a metric has key names in its labels.
func namesKeys(family *dto.MetricFamily) bool {
	return slices.ContainsFunc(family.GetMetric(), func(m *dto.Metric) bool {
		return slices.ContainsFunc(m.GetLabel(), func(l *dto.LabelPair) bool { return l.GetName() == keyLabel })
	})
}

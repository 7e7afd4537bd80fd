package api

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/keyspace"
)

const (
	// keyLabel is the only metric label whose values are key names.
	keyLabel = "prefix"
	// allPrefixes is the label's value in a merged series. The empty value would make Prometheus take that series for the one of
	// the locks without a prefix, and see an increase whenever a scrape cannot be authorized.
	allPrefixes = "*"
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

// serveClientMetrics serves /metrics on the client port. It hides key names unless the caller may see them.
func (s *Server) serveClientMetrics(w http.ResponseWriter, r *http.Request) {
	visible := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := s.config.Metrics.Gather()
		if slices.ContainsFunc(families, namesKeys) && !s.showsKeyNames(r) {
			families = withoutKeyNames(families)
		}
		return families, err
	})
	promhttp.HandlerFor(visible, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}

// namesKeys reports whether a metric has key names in its labels.
func namesKeys(family *dto.MetricFamily) bool {
	return slices.ContainsFunc(family.GetMetric(), func(m *dto.Metric) bool {
		return slices.ContainsFunc(m.GetLabel(), func(l *dto.LabelPair) bool { return l.GetName() == keyLabel && l.GetValue() != "" })
	})
}

// withoutKeyNames merges the prefixes of each lock metric, so that its totals and alerts remain. It drops the other metrics with key names.
func withoutKeyNames(families []*dto.MetricFamily) []*dto.MetricFamily {
	var visible []*dto.MetricFamily
	for _, family := range families {
		if strings.HasPrefix(family.GetName(), "latchkey_lock_") {
			mergePrefixes(family)
		} else if namesKeys(family) {
			continue
		}
		visible = append(visible, family)
	}
	return visible
}

// mergePrefixes combines the series that differ only in their prefix.
func mergePrefixes(family *dto.MetricFamily) {
	var merged []*dto.Metric
	for _, m := range family.GetMetric() {
		m = proto.CloneOf(m) // the collector shares parts of it
		for _, l := range m.GetLabel() {
			if l.GetName() == keyLabel {
				l.Value = new(allPrefixes)
			}
		}
		i := slices.IndexFunc(merged, func(other *dto.Metric) bool {
			return slices.EqualFunc(m.GetLabel(), other.GetLabel(), func(a, b *dto.LabelPair) bool { return proto.Equal(a, b) })
		})
		if i < 0 {
			merged = append(merged, m)
		} else {
			combine(merged[i], m, strings.HasSuffix(family.GetName(), "_seconds"))
		}
	}
	family.Metric = merged
}

// combine adds a series to a total. If a gauge is an age, it takes the maximum instead.
func combine(total, m *dto.Metric, age bool) {
	switch {
	case m.GetCounter() != nil:
		*total.Counter.Value += m.GetCounter().GetValue()
	case m.GetHistogram() != nil:
		*total.Histogram.SampleCount += m.GetHistogram().GetSampleCount()
		*total.Histogram.SampleSum += m.GetHistogram().GetSampleSum()
		for i, bucket := range m.GetHistogram().GetBucket() {
			*total.Histogram.Bucket[i].CumulativeCount += bucket.GetCumulativeCount()
		}
	case age:
		*total.Gauge.Value = max(total.GetGauge().GetValue(), m.GetGauge().GetValue())
	default:
		*total.Gauge.Value += m.GetGauge().GetValue()
	}
}

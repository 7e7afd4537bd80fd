package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
)

func TestHiddenPrefixesLeaveTheTotalsOfLockMetrics(t *testing.T) {
	registry, labels := prometheus.NewRegistry(), []string{"prefix", "kind"}
	gauge := func(name string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name}, labels)
	}
	waiters, oldest, limit := gauge("latchkey_lock_waiters"), gauge("latchkey_lock_oldest_seconds"), gauge("latchkey_quota_limit")
	expiries := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "latchkey_lock_expiries_total"}, labels)
	holds := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "latchkey_lock_hold_seconds", Buckets: []float64{2}}, labels)
	registry.MustRegister(waiters, oldest, limit, expiries, holds)
	for prefix, value := range map[string]float64{"": 1, "acme/": 2, "beta/": 4} {
		for _, g := range []*prometheus.GaugeVec{waiters, oldest, limit} {
			g.WithLabelValues(prefix, "lock").Set(value)
		}
		waiters.WithLabelValues(prefix, "election").Set(10)
		expiries.WithLabelValues(prefix, "lock").Add(value)
		holds.WithLabelValues(prefix, "lock").Observe(value)
	}
	handler := promhttp.HandlerFor(prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := registry.Gather()
		return withoutKeyNames(families), err
	}), promhttp.HandlerOpts{})
	for range 2 { // the first scrape must not change the collectors
		page := httptest.NewRecorder()
		handler.ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/metrics", http.NoBody))
		for _, want := range []string{
			`waiters{kind="lock",prefix="*"} 7`, `waiters{kind="election",prefix="*"} 30`, `oldest_seconds{kind="lock",prefix="*"} 4`, `expiries_total{kind="lock",prefix="*"} 7`,
			`hold_seconds_bucket{kind="lock",prefix="*",le="2"} 2`, `hold_seconds_sum{kind="lock",prefix="*"} 7`, `hold_seconds_count{kind="lock",prefix="*"} 3`,
		} {
			if text := page.Body.String(); !strings.Contains(text, want+"\n") || strings.Contains(text, "acme") || strings.Contains(text, "quota") {
				t.Fatalf("want %s, and no key name, in:\n%s", want, text)
			}
		}
	}
}

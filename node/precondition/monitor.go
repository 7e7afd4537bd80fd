// Package precondition tests, while a cluster is healthy, whether a node could rejoin it, repair itself and restore it.
// The tests only report, and change nothing. See "Recovery" in docs/operate/monitoring.md.
//
// This package is not a public API.
package precondition

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/internal/base/redact"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

const (
	// firstRetry is the pause after a probe's first failure. It doubles up to the probe's interval.
	firstRetry = 2 * time.Second
	// maxReason bounds the bytes of a reason, which may quote a server.
	maxReason = 1024
)

var blockedDesc = prometheus.NewDesc(string(vitals.RecoveryBlocked), "1 while this node fails a precondition of recovery.", []string{"precondition"}, nil)

// Results has an error for each precondition that fails.
type Results map[vitals.Precondition]error

// Monitor holds a node's unmet preconditions. Its zero value has none. It is safe for concurrent use.
type Monitor struct {
	mu sync.Mutex
	// unmet has the reasons; mu protects it.
	unmet map[vitals.Precondition]string
}

// Watch runs a probe at an interval until ctx ends. A precondition is unmet after two consecutive failures, so one
// lost request raises no finding. Concurrent calls must probe different preconditions.
func (m *Monitor) Watch(ctx context.Context, log *slog.Logger, interval time.Duration, probe func(context.Context) Results) {
	var previous Results
	for retry := firstRetry; ; {
		results, pause := probe(ctx), interval
		if ctx.Err() != nil {
			return
		}
		for _, p := range vitals.Preconditions {
			if previous[p] != nil {
				m.Set(log, p, results[p])
			} else if results[p] != nil {
				retry = firstRetry
			}
			if results[p] != nil {
				pause = min(retry, interval)
			}
		}
		previous, retry = results, min(2*retry, interval)
		if !timing.Sleep(ctx, pause) {
			return
		}
	}
}

// Set records the result of a test, and logs a change.
func (m *Monitor) Set(log *slog.Logger, p vitals.Precondition, err error) {
	reason := ""
	if err != nil {
		reason = redact.URLs(err.Error()) // latchkey check shows it to users without the root role
		reason = reason[:min(len(reason), maxReason)]
	}
	m.mu.Lock()
	before := m.unmet[p]
	if m.unmet == nil {
		m.unmet = make(map[vitals.Precondition]string)
	}
	m.unmet[p] = reason
	if err == nil {
		delete(m.unmet, p)
	}
	m.mu.Unlock()
	if before == "" && reason != "" {
		log.Warn("a precondition of recovery is not met; see latchkey check", slog.String("precondition", string(p)), slog.String("reason", reason))
	} else if before != "" && reason == "" {
		log.Info("a precondition of recovery is met again", slog.String("precondition", string(p)))
	}
}

// Unmet returns the reason for each unmet precondition.
func (m *Monitor) Unmet() map[vitals.Precondition]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.unmet)
}

// Describe implements prometheus.Collector.
func (*Monitor) Describe(to chan<- *prometheus.Desc) { to <- blockedDesc }

// Collect implements prometheus.Collector.
func (m *Monitor) Collect(to chan<- prometheus.Metric) {
	unmet := m.Unmet()
	for _, p := range vitals.Preconditions {
		value := 0.0
		if unmet[p] != "" {
			value = 1
		}
		to <- prometheus.MustNewConstMetric(blockedDesc, prometheus.GaugeValue, value, string(p))
	}
}

package api

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/api/clientconn"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
)

// overloadLogInterval is the shortest time between two log records about one budget.
const overloadLogInterval = 10 * time.Second

// watchBudgets does the periodic work of the budgets until ctx ends.
func (s *Server) watchBudgets(ctx context.Context) {
	log := overloadLog{log: s.log, last: make(map[string]budget.Usage), logged: make(map[string]time.Time)}
	periodic.Run(ctx, clientconn.CheckInterval, func() {
		s.limiter.checkLeaders()
		s.closeStalled()
		for _, u := range s.config.Budgets.Snapshot() {
			log.note(u)
		}
	})
}

// closeStalled closes the connections whose stalled transfers keep others waiting. gRPC has no way to take back
// a single response.
func (s *Server) closeStalled() {
	var closed []string
	for _, c := range s.conns.All() {
		if c.StallsOthers() {
			closed = append(closed, c.Name())
			_ = c.Close()
		}
	}
	if len(closed) > 0 {
		s.log.Warn("closed stalled connections that held memory needed by other clients",
			slog.Int("connections", len(closed)), slog.Any("clients", closed[:min(len(closed), 5)]))
	}
}

// overloadLog names the heaviest clients of exhausted budgets.
type overloadLog struct {
	log *slog.Logger
	// last has each budget's usage at the previous check, and logged the time of its last warning.
	last   map[string]budget.Usage
	logged map[string]time.Time
}

// note warns about a budget that has refused a call since the last warning, or has had waiting calls at two checks in a row.
func (o *overloadLog) note(u budget.Usage) {
	if time.Since(o.logged[u.Name]) < overloadLogInterval {
		return
	}
	last := o.last[u.Name]
	o.last[u.Name] = u
	if u.Refusals == last.Refusals && (u.Waiting == 0 || last.Waiting == 0) {
		return
	}
	o.logged[u.Name] = time.Now()
	heaviest := make([]string, len(u.Heaviest))
	for i, c := range u.Heaviest {
		heaviest[i] = fmt.Sprintf("%s (holds %d, %d waiting)", c.Client, c.Held, c.Waiting)
	}
	o.log.Warn("a budget is exhausted; slow down its heaviest clients or raise its limit",
		slog.String("budget", u.Name), slog.Int64("budget_limit", u.Limit), slog.Int64("used", u.Used), slog.Int("waiting", u.Waiting),
		slog.Uint64("refused", u.Refusals-last.Refusals), slog.Any("heaviest", heaviest))
}

// budgetMetrics exports a snapshot of the budgets.
type budgetMetrics struct{ budgets *budget.Set }

// Describe implements prometheus.Collector.
func (m budgetMetrics) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(m, ch) }

// Collect implements prometheus.Collector.
func (m budgetMetrics) Collect(ch chan<- prometheus.Metric) {
	for _, u := range m.budgets.Snapshot() {
		send := func(name, help string, kind prometheus.ValueType, value float64) {
			ch <- prometheus.MustNewConstMetric(prometheus.NewDesc("latchkey_budget_"+name, help, []string{"budget"}, nil), kind, value, u.Name)
		}
		send("limit", "Size of a budget, in its unit.", prometheus.GaugeValue, float64(u.Limit))
		send("used", "Part of a budget that is in use. Renewals and releases can exceed the limit.", prometheus.GaugeValue, float64(u.Used))
		send("waiting", "Calls that wait for a budget.", prometheus.GaugeValue, float64(u.Waiting))
		send("waits_total", "Calls that found no room in a budget.", prometheus.CounterValue, float64(u.Waits))
		send("wait_seconds_total", "Time that calls have waited for a budget.", prometheus.CounterValue, u.Waited.Seconds())
		send("refusals_total", "Calls or connections that a budget has refused.", prometheus.CounterValue, float64(u.Refusals))
	}
}

package tenant

import (
	"context"
	"maps"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/quota"
)

// Status is a quota with its usage, which is zero unless the quota limits writes.
type Status struct {
	Quota       quota.Quota
	Bytes, Keys int64
	// Rate is the recent number of puts per second at all nodes, including rejected ones.
	Rate float64
	// Incomplete means that a shard did not respond.
	Incomplete bool

	exceeded map[Limit]int64
}

// List measures all quotas and returns them in the order of their prefixes.
func (e *Enforcer) List(ctx context.Context) []Status {
	ctx, cancel := context.WithTimeout(ctx, 2*pollTimeout) // an operator must be able to set a quota on a lagging shard
	defer cancel()
	e.mu.Lock()
	before := e.polls
	e.mu.Unlock()
	e.pollAll(ctx, e.byShard(e.current().accounts, true))
	return e.statuses(before)
}

// Known is List without a new measurement.
func (e *Enforcer) Known() []Status { return e.statuses(0) }

// statuses reports a quota as incomplete unless all its shards have a measurement with a number above stale.
func (e *Enforcer) statuses(stale uint64) (list []Status) {
	t := e.current()
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, q := range t.quotas {
		a := t.accounts[string(q.Prefix)]
		if a == nil {
			list = append(list, Status{Quota: q})
			continue
		}
		s := Status{Quota: a.limits, Bytes: a.used.Bytes, Keys: a.used.Keys, Rate: a.rate.total(), exceeded: maps.Clone(a.exceeded)}
		for _, p := range a.parts {
			s.Incomplete = s.Incomplete || p.silent || p.poll <= stale
		}
		list = append(list, s)
	}
	return list
}

// Only root creates label values, and quota.MaxQuotas bounds them.
var (
	labels       = []string{"prefix", "limit"}
	limitDesc    = prometheus.NewDesc("latchkey_quota_limit", "The limits of each tenant quota.", labels, nil)
	usageDesc    = prometheus.NewDesc("latchkey_quota_usage", "The usage of each tenant quota in the whole cluster.", labels, nil)
	exceededDesc = prometheus.NewDesc("latchkey_quota_exceeded_total", "Writes at this node that exceeded a tenant quota.", labels, nil)
)

// Describe implements prometheus.Collector.
func (*Enforcer) Describe(out chan<- *prometheus.Desc) {
	out <- limitDesc
	out <- usageDesc
	out <- exceededDesc
}

// Collect implements prometheus.Collector. It exports only the limits that are set.
func (e *Enforcer) Collect(out chan<- prometheus.Metric) {
	for _, s := range e.Known() {
		emit := func(desc *prometheus.Desc, kind prometheus.ValueType, limit Limit, value float64) {
			out <- prometheus.MustNewConstMetric(desc, kind, value, keys.Label(s.Quota.Prefix), string(limit))
		}
		export := func(limit Limit, most int64, used float64) {
			if most > 0 {
				emit(limitDesc, prometheus.GaugeValue, limit, float64(most))
				emit(usageDesc, prometheus.GaugeValue, limit, used)
				emit(exceededDesc, prometheus.CounterValue, limit, float64(s.exceeded[limit]))
			}
		}
		export(Bytes, s.Quota.Bytes, float64(s.Bytes))
		export(Keys, s.Quota.Keys, float64(s.Keys))
		export(Rate, s.Quota.Rate, s.Rate)
		if s.Quota.Bytes > 0 {
			emit(exceededDesc, prometheus.CounterValue, History, float64(s.exceeded[History]))
		}
	}
}

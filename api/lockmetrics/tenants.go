package lockmetrics

import (
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/quota"
)

// Tenant describes the locks whose longest prefix with a quota is the same.
type Tenant struct {
	// Prefix is empty for the locks without a quota. Its label value is keys.Label(Prefix).
	Prefix string
	// LongWait is the wait after which a lock is reported. It is negative for never.
	LongWait time.Duration
}

// series has the metrics of one tenant.
type series struct {
	collectors []prometheus.Collector
	// wait and held create their histograms, so a tenant without locks exports none.
	wait, held func() prometheus.Observer
	// expiries starts at 0, so that Prometheus sees its first increase.
	expiries prometheus.Counter
}

func newSeries(prefix string) *series {
	s, label, value := new(series), []string{"prefix"}, keys.Label([]byte(prefix))
	histogram := func(name, help string) func() prometheus.Observer {
		all := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: []float64{
			.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3600,
		}}, label)
		s.collectors = append(s.collectors, all)
		return sync.OnceValue(func() prometheus.Observer { return all.WithLabelValues(value) })
	}
	s.wait = histogram("latchkey_lock_wait_seconds", "Time from an acquire request to its grant, by prefix.")
	s.held = histogram("latchkey_lock_hold_seconds", "Time from a grant to the end of the lock, by prefix.")
	expiries := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "latchkey_lock_expiries_total", Help: "Holders and elected leaders whose lease expired in the shards that this node leads, by prefix.",
	}, label)
	s.expiries = expiries.WithLabelValues(value)
	s.collectors = append(s.collectors, expiries)
	return s
}

// tenants has the series for one version of the quotas. It is immutable.
type tenants struct {
	version uint64
	// index has an element for each quota, and one for the empty prefix. series also keeps those of removed quotas,
	// because a sum of counters must not fall.
	series map[string]*series
	index  keys.Prefixes[tenant]
}

type tenant struct {
	Tenant
	*series
}

// newTenants returns the tenants of a table. It keeps their series from old.
func newTenants(table quota.Table, old map[string]*series) *tenants {
	t := &tenants{version: table.Version, series: make(map[string]*series)}
	if len(old) <= 2*quota.MaxQuotas {
		maps.Copy(t.series, old)
	}
	all, thresholds := make(map[string]tenant), make(map[string]time.Duration)
	quotas := append([]quota.Quota{{LongWaitMs: quota.DefaultLongWait.Milliseconds()}}, table.List...)
	for _, q := range quotas {
		if q.LongWaitMs != 0 {
			thresholds[string(q.Prefix)] = time.Duration(q.LongWaitMs) * time.Millisecond
		}
	}
	inherited := keys.NewPrefixes(thresholds)
	for _, q := range quotas {
		prefix := string(q.Prefix)
		s := old[prefix]
		if s == nil {
			s = newSeries(prefix)
		}
		t.series[prefix] = s
		all[prefix] = tenant{Tenant{prefix, inherited.Longest(prefix)}, s}
	}
	t.index = keys.NewPrefixes(all)
	return t
}

// labeler keeps the tenants in step with the cluster's quotas, and collects their series.
type labeler struct {
	// mu protects the fields.
	mu sync.Mutex
	// quotas is nil until the node has a cluster.
	quotas func() quota.Table
	latest *tenants
}

func newLabeler() *labeler {
	l := &labeler{latest: newTenants(quota.Table{}, nil)}
	others := l.latest.series[""]
	others.wait()
	others.held()
	return l
}

// current returns the tenants of the latest quotas.
func (l *labeler) current() *tenants {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.quotas != nil {
		if table := l.quotas(); table.Version != l.latest.version {
			l.latest = newTenants(table, l.latest.series)
		}
	}
	return l.latest
}

// of returns the tenant of a queue's prefix, or of one of its keys.
func (l *labeler) of(key string) tenant {
	return l.current().index.Longest(key[:strings.LastIndexByte(key, '/')+1])
}

// Describe implements prometheus.Collector.
func (l *labeler) Describe(out chan<- *prometheus.Desc) {
	for _, c := range l.of("").collectors {
		c.Describe(out)
	}
}

// Collect implements prometheus.Collector.
func (l *labeler) Collect(out chan<- prometheus.Metric) {
	for _, s := range l.current().series {
		for _, c := range s.collectors {
			c.Collect(out)
		}
	}
}

// FollowQuotas labels the metrics by the prefixes of the quotas from now on. quotas must not block.
func (m *Metrics) FollowQuotas(quotas func() quota.Table) {
	m.tenants.mu.Lock()
	defer m.tenants.mu.Unlock()
	m.tenants.quotas = quotas
}

// TenantOf returns the tenant of a queue, given the prefix of its keys.
func (m *Metrics) TenantOf(queue string) Tenant { return m.tenants.of(queue).Tenant }

package api

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// options returns the name and help of a metric under etcd's names.
func options(subsystem, name, help string) prometheus.Opts {
	return prometheus.Opts{Namespace: "etcd", Subsystem: subsystem, Name: name, Help: help}
}

// nodeMetrics returns the node metrics that etcd's dashboards and alerts use. They are computed at scrape time.
func nodeMetrics(c *Config) []prometheus.Collector {
	first := c.Cluster.Term()
	gauge := func(subsystem, name, help string, value func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts(options(subsystem, name, help)), value)
	}
	info := func(subsystem, name, help, label, value string) prometheus.Collector {
		o := prometheus.GaugeOpts(options(subsystem, name, help))
		o.ConstLabels = prometheus.Labels{label: value}
		return prometheus.NewGaugeFunc(o, func() float64 { return 1 })
	}
	return []prometheus.Collector{
		gauge("server", "has_leader", "Whether the system shard has a leader: 1 or 0.",
			func() float64 { return truth(c.Cluster.Leader() != 0) }),
		gauge("server", "is_leader", "Whether this node leads the system shard: 1 or 0.",
			func() float64 { return truth(c.Cluster.Leader() == c.Cluster.MemberID()) }),
		gauge("server", "is_learner", "Whether this node is a learner: 1 or 0.",
			func() float64 { return truth(c.Cluster.IsLearner()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts(
			options("server", "leader_changes_seen_total", "System shard leader changes seen by this process.")),
			func() float64 { return float64(c.Cluster.Term() - first + 1) }),
		gauge("server", "quota_backend_bytes", "Storage quota in bytes; negative if unlimited.",
			func() float64 { return float64(c.Keyspace.Limits.QuotaBytes) }),
		info("server", "id", "The node's ID, in hexadecimal.", "server_id", strconv.FormatUint(c.Cluster.MemberID(), 16)),
		info("server", "version", "The version of etcd whose API is served.", "server_version", ServerVersion),
		info("server", "go_version", "The version of Go.", "server_go_version", runtime.Version()),
		info("cluster", "version", "The etcd API version of the cluster.", "cluster_version", clusterVersionShort),
		gauge("mvcc", "db_total_size_in_bytes", "Logical size of retained versions and leases, which counts toward the quota.",
			func() float64 { return float64(c.Router.DBSize()) }),
		gauge("mvcc", "db_total_size_in_use_in_bytes", "The same as the total size, which has no free pages.",
			func() float64 { return float64(c.Router.DBSize()) }),
		gauge("debugging_mvcc", "current_revision", "Latest revision known to this node.",
			func() float64 { return float64(c.Router.Revision()) }),
		gauge("debugging_auth", "revision", "Latest auth revision known to this node.",
			func() float64 { return authRevision(c.Keyspace.Gate) }),
	}
}

// authRevision returns the auth revision, or 0 if the node is stopping.
func authRevision(g *keyspace.Gate) float64 {
	state, err := g.Users(context.Background())
	if err != nil {
		return 0
	}
	return float64(state.Revision)
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// watchMetrics count watch streams, watchers and sent events.
type watchMetrics struct {
	streams, watchers prometheus.Gauge
	events            prometheus.Counter
}

func newWatchMetrics() *watchMetrics {
	const subsystem = "debugging_mvcc"
	return &watchMetrics{
		streams: prometheus.NewGauge(prometheus.GaugeOpts(
			options(subsystem, "watch_stream_total", "Open watch streams."))),
		watchers: prometheus.NewGauge(prometheus.GaugeOpts(
			options(subsystem, "watcher_total", "Open watches."))),
		events: prometheus.NewCounter(prometheus.CounterOpts(
			options(subsystem, "events_total", "Events sent to watches."))),
	}
}

// maintenanceMetrics measure the long calls of the Maintenance service.
type maintenanceMetrics struct {
	defragmenting prometheus.Gauge
	defragment    prometheus.Histogram
	snapshot      prometheus.Histogram
}

func newMaintenanceMetrics() *maintenanceMetrics {
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace: "etcd", Subsystem: "disk", Name: name, Help: help, Buckets: buckets,
		})
	}
	return &maintenanceMetrics{
		defragmenting: prometheus.NewGauge(prometheus.GaugeOpts(
			options("disk", "defrag_inflight", "Defragmentations in progress."))),
		defragment: histogram("backend_defrag_duration_seconds", "Defragmentation duration in seconds.",
			prometheus.ExponentialBuckets(.1, 2, 13)),
		snapshot: histogram("backend_snapshot_duration_seconds", "Backup duration in seconds, until the last byte is sent.",
			prometheus.ExponentialBuckets(.01, 2, 17)),
	}
}

// since observes the time since began.
func since(h prometheus.Histogram, began time.Time) { h.Observe(time.Since(began).Seconds()) }

const (
	// maxClientVersions and maxVersionLength bound the number and length of version labels, which clients control.
	maxClientVersions, maxVersionLength = 32, 32

	// noVersion labels clients that send no version, and otherVersion those beyond the bounds.
	noVersion, otherVersion = "unknown", "other"
)

// clientMetrics count calls by the version of the client that makes them.
type clientMetrics struct {
	requests *prometheus.CounterVec

	mu sync.Mutex
	// known has the versions with a label of their own. mu protects it.
	known map[string]bool
}

func newClientMetrics() *clientMetrics {
	return &clientMetrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts(
			options("server", "client_requests_total", "Requests by client version; versions after the first 32 count as other.")),
			[]string{"type", "client_api_version"}),
		known: make(map[string]bool),
	}
}

// count counts n calls of a kind, "unary" or "stream".
func (m *clientMetrics) count(kind, version string, n int) {
	m.requests.WithLabelValues(kind, m.label(version)).Add(float64(n))
}

// label returns the metric label for a client version.
func (m *clientMetrics) label(version string) string {
	if len(version) > maxVersionLength {
		return otherVersion
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.known[version] {
		if len(m.known) >= maxClientVersions {
			return otherVersion
		}
		m.known[version] = true
	}
	return version
}

// callPaths counts the lock stream calls that ran in a call group and, by reason, those that ran singly.
type callPaths struct {
	all     *prometheus.CounterVec
	grouped prometheus.Counter
}

func newCallPaths() callPaths {
	all := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "latchkey_lock_stream_calls_total", Help: "Calls of lock streams, by path (grouped or single) and the reason for a single call.",
	}, []string{"path", "reason"})
	return callPaths{all, all.WithLabelValues("grouped", "")}
}

// count records n calls: as grouped if why is empty, and otherwise as declined for that reason.
func (p callPaths) count(why router.DeclinedError, n int) {
	if why == "" {
		p.grouped.Add(float64(n))
	} else {
		p.all.WithLabelValues("single", string(why)).Add(float64(n))
	}
}

func (s *Server) registerMetrics() error {
	all := append(nodeMetrics(&s.config),
		s.watches.streams, s.watches.watchers, s.watches.events,
		s.maintenance.defragmenting, s.maintenance.defragment, s.maintenance.snapshot,
		s.clients.requests, s.config.Keyspace.Metrics(), s.paths.all, s.config.LockWaits, budgetMetrics{s.config.Budgets},
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "latchkey_password_hashes_total", Help: "Passwords hashed with bcrypt."},
			func() float64 { return float64(s.passwords.hashes.Load()) }))
	all = append(all, s.config.LockMetrics.Collectors(s.config.Locks.Waiting)...)
	for _, m := range all {
		if err := s.config.Metrics.Register(m); err != nil {
			return fmt.Errorf("register metrics: %w", err)
		}
	}
	return nil
}

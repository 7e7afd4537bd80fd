// Package metrics exports a node's Prometheus metrics for the layers below the API. docs/reference/metrics.md lists them.
//
// This package is not a public API.
package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/latchkey-db/latchkey/api/expiries"
	"github.com/latchkey-db/latchkey/api/lockmetrics"
	"github.com/latchkey-db/latchkey/api/lockwaits"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/shard"
)

// The thresholds for a slow command and a slow read barrier. The first is etcd's, and after the second etcd retries its
// read barrier.
const (
	slowApply   = 100 * time.Millisecond
	slowConfirm = 500 * time.Millisecond
)

// Metrics observes the layers below the API, and uses etcd's names, types and buckets.
type Metrics struct {
	// Registry has all metrics of the node.
	Registry *prometheus.Registry
	// Locks are the metrics of the lock API.
	Locks *lockmetrics.Metrics
	// Waits has the waits in the shards that the node leads.
	Waits lockwaits.Board
	// Expiries has the recent expiries of held locks.
	Expiries *expiries.Log
	// ClientExpiry and PeerExpiry are for the certificates of the two kinds of ports.
	ClientExpiry, PeerExpiry Expiry
	// Waiting says why the node does not serve clients yet.
	Waiting Waiting

	fsync, commit                    prometheus.Histogram
	logBytes, loading                prometheus.Gauge
	apply                            *prometheus.HistogramVec
	applySeries                      applySeries
	slowApplies                      prometheus.Counter
	failedProposals                  prometheus.Counter
	slowReads, failedReads           prometheus.Counter
	granted, revoked                 prometheus.Counter
	renewed, expired                 prometheus.Counter
	ttls                             prometheus.Histogram
	compactionPause, compactionTotal prometheus.Histogram
	lastCompaction                   prometheus.Gauge
}

var (
	_ raft.Observer  = (*Metrics)(nil)
	_ shard.Observer = (*Metrics)(nil)
)

// New returns a node's metrics, including those of the process and the Go runtime. It creates a registry, because
// an etcd in the same process would use the default one.
func New() *Metrics {
	counter := func(namespace, subsystem, name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Namespace: namespace, Subsystem: subsystem, Name: name, Help: help})
	}
	histogram := func(namespace, subsystem, name, help string, buckets []float64) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace: namespace, Subsystem: subsystem, Name: name, Help: help, Buckets: buckets,
		})
	}
	const etcd, debugging = "etcd", "etcd_debugging"
	plain := func(subsystem, name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Namespace: etcd, Subsystem: subsystem, Name: name, Help: help})
	}
	m := &Metrics{
		logBytes: plain("disk", "wal_write_bytes_total", "Bytes of the entries written to the Raft logs."),
		loading:  plain("server", "snapshot_apply_in_progress_total", "Replicas that are loading a Raft snapshot."),
		Registry: prometheus.NewRegistry(),
		Locks:    lockmetrics.New(),
		Expiries: expiries.New(),
		fsync: histogram(etcd, "disk", "wal_fsync_duration_seconds",
			"Raft log write latency in seconds, including fsync.", prometheus.ExponentialBuckets(0.001, 2, 14)),
		commit: histogram(etcd, "disk", "backend_commit_duration_seconds",
			"Latency of committing applied commands to the state store, in seconds.", prometheus.ExponentialBuckets(0.001, 2, 14)),
		apply: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Namespace: etcd, Subsystem: "server", Name: "apply_duration_seconds",
			Help: "Command apply latency in seconds.", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 20),
		}, []string{"version", "op", "success"}),
		slowApplies: counter(etcd, "server", "slow_apply_total", "Commands that took more than 100 ms to apply."),
		failedProposals: counter(etcd, "server", "proposals_failed_total",
			"Proposals that failed or were abandoned by their caller."),
		slowReads:   counter(etcd, "server", "slow_read_indexes_total", "Leadership checks for linearizable reads that took more than 500 ms."),
		failedReads: counter(etcd, "server", "read_indexes_failed_total", "Leadership checks for linearizable reads that failed."),
		granted:     counter(debugging, "lease", "granted_total", "Leases that were granted."),
		revoked:     counter(debugging, "lease", "revoked_total", "Leases that were revoked or expired."),
		renewed:     counter(debugging, "lease", "renewed_total", "Lease renewals; only the leader counts them."),
		expired:     counter(debugging, "server", "lease_expired_total", "Leases that expired."),
		ttls: histogram(debugging, "lease", "ttl_total",
			"The TTLs of the leases granted, in seconds.", prometheus.ExponentialBuckets(1, 2, 24)),
		compactionPause: histogram(debugging, "mvcc", "db_compaction_pause_duration_milliseconds",
			"Longest step of each physical compaction, in milliseconds.", prometheus.ExponentialBuckets(1, 2, 13)),
		compactionTotal: histogram(debugging, "mvcc", "db_compaction_total_duration_milliseconds",
			"Duration of physical compactions, in milliseconds.", prometheus.ExponentialBuckets(100, 2, 14)),
		lastCompaction: prometheus.NewGauge(prometheus.GaugeOpts{
			Namespace: debugging, Subsystem: "mvcc", Name: "db_compaction_last",
			Help: "Unix time of the last physical compaction, or 0 if there was none since startup.",
		}),
	}
	m.Registry.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "latchkey_build_info", Help: "Always 1. The labels identify the build.",
			ConstLabels: prometheus.Labels{"version": config.Version, "commit": config.Commit()},
		}, func() float64 { return 1 }),
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		m.fsync, m.logBytes, m.loading, m.commit, m.apply, m.slowApplies, m.failedProposals, m.slowReads, m.failedReads,
		m.granted, m.revoked, m.renewed, m.expired, m.ttls, m.compactionPause, m.compactionTotal, m.lastCompaction, &m.Waiting,
		m.ClientExpiry.collector("client"), m.PeerExpiry.collector("peer"),
	)
	return m
}

// LogSaved measures a write of the Raft log.
func (m *Metrics) LogSaved(bytes int, took time.Duration) {
	m.logBytes.Add(float64(bytes))
	m.fsync.Observe(took.Seconds())
}

// SnapshotLoading counts the replicas that load a snapshot.
func (m *Metrics) SnapshotLoading(begun bool) {
	if begun {
		m.loading.Inc()
	} else {
		m.loading.Dec()
	}
}

// StateCommitted measures a commit to the state.
func (m *Metrics) StateCommitted(took time.Duration) { m.commit.Observe(took.Seconds()) }

// Applied measures a command.
func (m *Metrics) Applied(operation string, rejected bool, took time.Duration) {
	m.applySeries.get(m.apply, operation, rejected).Observe(took.Seconds())
	if took > slowApply {
		m.slowApplies.Inc()
	}
}

// ProposalFailed counts a command that failed.
func (m *Metrics) ProposalFailed() { m.failedProposals.Inc() }

// Confirmed counts a read barrier that was slow or failed.
func (m *Metrics) Confirmed(took time.Duration, err error) {
	if took > slowConfirm {
		m.slowReads.Inc()
	}
	if err != nil {
		m.failedReads.Inc()
	}
}

// LeaseGranted counts a grant.
func (m *Metrics) LeaseGranted(ttl int64) {
	m.granted.Inc()
	m.ttls.Observe(float64(ttl))
}

// LeasesEnded counts revoked and expired leases.
func (m *Metrics) LeasesEnded(all, expired int) {
	m.revoked.Add(float64(all))
	m.expired.Add(float64(expired))
}

// LeaseRenewed counts a renewal.
func (m *Metrics) LeaseRenewed() { m.renewed.Inc() }

// PhysicallyCompacted measures a removal of compacted versions.
func (m *Metrics) PhysicallyCompacted(took, longest time.Duration) {
	m.compactionPause.Observe(float64(longest.Milliseconds()))
	m.compactionTotal.Observe(float64(took.Milliseconds()))
	m.lastCompaction.SetToCurrentTime()
}

// Gauge registers a gauge whose name gets the prefix "latchkey_".
func (m *Metrics) Gauge(name, help string, value func() float64) {
	m.Registry.MustRegister(ownGauge(name, help, value))
}

// Flag is Gauge for a boolean.
func (m *Metrics) Flag(name, help string, on func() bool) {
	m.Gauge(name, help, func() float64 { return OneIf(on()) })
}

// Counter registers a counter whose name gets the prefix "latchkey_".
func (m *Metrics) Counter(name, help string, value func() float64) {
	m.Registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Namespace: "latchkey", Name: name, Help: help}, value))
}

func gauge(name, help string, value func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "etcd", Name: name, Help: help}, value)
}

// ownGauge is gauge for a metric that etcd lacks.
func ownGauge(name, help string, value func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "latchkey", Name: name, Help: help}, value)
}

func counter(name, help string, value func() float64) prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{Namespace: "etcd", Name: name, Help: help}, value)
}

// OneIf returns the value of a boolean metric.
func OneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

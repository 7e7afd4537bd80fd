// Package vitals keeps a short history of the metrics that deploy/prometheus/alerts.yaml uses, so that
// latchkey check can evaluate the same conditions without Prometheus. See docs/operate/monitoring.md.
//
// This package is not a public API.
package vitals

import "time"

// Metric is the name of a metric that a Monitor follows.
type Metric string

// The metrics in a Report.
const (
	HasLeader         Metric = "etcd_server_has_leader"
	IsLeader          Metric = "etcd_server_is_leader"
	LeaderChanges     Metric = "etcd_server_leader_changes_seen_total"
	Fsyncs            Metric = "etcd_disk_wal_fsync_duration_seconds"
	Size              Metric = "etcd_mvcc_db_total_size_in_bytes"
	Quota             Metric = "etcd_server_quota_backend_bytes"
	ProjectedSize     Metric = "latchkey_retention_projected_bytes"
	DiskSlow          Metric = "latchkey_disk_slow"
	LinksSlow         Metric = "latchkey_peer_links_slow"
	SpaceLevel        Metric = "latchkey_disk_space_level"
	FreeSpace         Metric = "latchkey_disk_free_bytes"
	OutOfSpace        Metric = "latchkey_shards_out_of_space"
	RecentRepairs     Metric = "latchkey_repairs_recent"
	RepairPending     Metric = "latchkey_repair_pending"
	SnapshotNeeds     Metric = "latchkey_disk_snapshot_needed_bytes"
	OldestTransaction Metric = "latchkey_transactions_holding_oldest_seconds"
	Detours           Metric = "latchkey_peer_detours"
	ConnectFailing    Metric = "latchkey_peer_connect_failing"
	CertificateExpiry Metric = "latchkey_certificate_expiry_timestamp_seconds"
	BudgetRefusals    Metric = "latchkey_budget_refusals_total"
	BudgetWaiting     Metric = "latchkey_budget_waiting"
	BackupAge         Metric = "latchkey_backup_age_seconds"
	BackupInterval    Metric = "latchkey_backup_interval_seconds"
	BackupFailures    Metric = "latchkey_backup_failures_total"
	RestoreAge        Metric = "latchkey_auto_restore_age_seconds"
	RecoveryBlocked   Metric = "latchkey_recovery_blocked"
	RecoverySetting   Metric = "latchkey_recovery_setting"
	RollbackDetected  Metric = "latchkey_rollback_detected"
	Acquires          Metric = "latchkey_lock_acquires_total"
	Expiries          Metric = "latchkey_lock_expiries_total"
	LongWaits         Metric = "latchkey_lock_long_waits"
	Deadlocks         Metric = "latchkey_lock_deadlocks_total"
)

// Windows has each metric's range in the alert rules, or 0 if they use only its present value. It is read-only.
var Windows = map[Metric]time.Duration{
	HasLeader: 0, IsLeader: 0, Size: 0, Quota: 0, DiskSlow: 0, SnapshotNeeds: 0, OldestTransaction: 0, LinksSlow: 0, SpaceLevel: 0, OutOfSpace: 0,
	Detours: 0, ConnectFailing: 0, CertificateExpiry: 0, BackupAge: 0, BackupInterval: 0, RecentRepairs: 0, RepairPending: 0,
	ProjectedSize: 0, RestoreAge: 0, RollbackDetected: 0, RecoveryBlocked: 0, RecoverySetting: 0, FreeSpace: 0,

	LongWaits:      time.Minute,
	BudgetRefusals: 2 * time.Minute, BudgetWaiting: 2 * time.Minute,
	Fsyncs: 5 * time.Minute, Acquires: 5 * time.Minute,
	LeaderChanges: 15 * time.Minute, Expiries: 15 * time.Minute, Deadlocks: 15 * time.Minute,
	BackupFailures: 6 * time.Hour,
}

// The histogram Fsyncs is reported as two counters with these labels, divided at SlowFsync.
const (
	Fast      = "fast"
	Slow      = "slow"
	SlowFsync = 100 * time.Millisecond
)

// Infinite stands for +Inf, which JSON lacks.
const Infinite = 1e100

// Report is one node's summary of its metrics. It travels between nodes as JSON. Its zero value has no metrics.
type Report struct {
	// Observed is how long the node has followed its metrics.
	Observed time.Duration `json:"observed"`
	// Series has each metric's series by the value of their label, which is "" if the metric has none.
	Series map[Metric]map[string]Series `json:"series"`
	// Unmet has the reason for each series of RecoveryBlocked that is 1.
	Unmet map[Precondition]string `json:"unmet,omitempty"`
	// LongWaits describes some of the locks that the metric LongWaits counts.
	LongWaits []LongWait `json:"long_waits,omitempty"`
	// Version is the node's release.
	Version string `json:"version,omitempty"`
}

// Series summarizes one time series.
type Series struct {
	// Value is the newest sample, and Mean the average of the samples in the metric's window.
	Value float64 `json:"value,omitempty"`
	Mean  float64 `json:"mean,omitempty"`
	// Increase is a counter's growth in the window, and Earlier its growth in the window before.
	Increase float64 `json:"increase,omitempty"`
	Earlier  float64 `json:"earlier,omitempty"`
}

// Add returns the sum of two series.
func (s Series) Add(o Series) Series {
	return Series{s.Value + o.Value, s.Mean + o.Mean, s.Increase + o.Increase, s.Earlier + o.Earlier}
}

// Has reports whether the node exports a metric.
func (r Report) Has(m Metric) bool { return len(r.Series[m]) > 0 }

// Sum returns the sum of a metric's series.
func (r Report) Sum(m Metric) (sum Series) {
	for _, s := range r.Series[m] {
		sum = sum.Add(s)
	}
	return sum
}

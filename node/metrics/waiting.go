package metrics

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// Reason says why a node does not serve clients yet.
type Reason string

// docs/reference/metrics.md describes the reasons.
const (
	NotWaiting  Reason = ""
	WaitLoading Reason = "loading"
	WaitJoin    Reason = "join"
	WaitBackups Reason = "backups"
	WaitRepair  Reason = "repair"
	WaitQuorum  Reason = "quorum"
)

var waitingDesc = prometheus.NewDesc("latchkey_waiting", "1 for the reason why this node does not serve clients yet.", []string{"reason"}, nil)

// Waiting exports a Reason. It is safe for concurrent use.
type Waiting struct{ reason atomic.Value }

// Set changes the reason.
func (w *Waiting) Set(r Reason) { w.reason.Store(r) }

// Replace changes the reason only if it is from.
func (w *Waiting) Replace(from, to Reason) { w.reason.CompareAndSwap(from, to) }

// Describe implements prometheus.Collector.
func (*Waiting) Describe(to chan<- *prometheus.Desc) { to <- waitingDesc }

// Collect implements prometheus.Collector.
func (w *Waiting) Collect(to chan<- prometheus.Metric) {
	current := w.reason.Load()
	for _, r := range []Reason{WaitLoading, WaitJoin, WaitBackups, WaitRepair, WaitQuorum} {
		to <- prometheus.MustNewConstMetric(waitingDesc, prometheus.GaugeValue, OneIf(current == r), string(r))
	}
}

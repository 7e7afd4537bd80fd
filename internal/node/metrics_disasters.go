package node

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/member/bootstrap"
	"github.com/latchkey-db/latchkey/internal/member/restoration"
)

// waitReason says why a node does not serve clients yet.
type waitReason string

// docs/metrics.md describes the reasons.
const (
	notWaiting  waitReason = ""
	waitLoading waitReason = "loading"
	waitJoin    waitReason = "join"
	waitBackups waitReason = "backups"
	waitRepair  waitReason = "repair"
	waitQuorum  waitReason = "quorum"
)

var waitingDesc = prometheus.NewDesc("latchkey_waiting", "1 for the reason why this node does not serve clients yet.", []string{"reason"}, nil)

// waitingMetric exports a waitReason. It is safe for concurrent use.
type waitingMetric struct{ reason atomic.Value }

func (w *waitingMetric) set(r waitReason) { w.reason.Store(r) }

// Describe implements prometheus.Collector.
func (*waitingMetric) Describe(to chan<- *prometheus.Desc) { to <- waitingDesc }

// Collect implements prometheus.Collector.
func (w *waitingMetric) Collect(to chan<- prometheus.Metric) {
	current := w.reason.Load()
	for _, r := range []waitReason{waitLoading, waitJoin, waitBackups, waitRepair, waitQuorum} {
		to <- prometheus.MustNewConstMetric(waitingDesc, prometheus.GaugeValue, oneIf(current == r), string(r))
	}
}

// waitsFor returns a step of the start that sets the reason for the following steps.
func (n *Node) waitsFor(r waitReason) func(*Options) error {
	return func(*Options) error {
		n.metrics.waiting.set(r)
		return nil
	}
}

// findBackups is backups.find that also updates the reason of an empty node.
func (n *Node) findBackups(ctx context.Context) (bootstrap.Backups, error) {
	found, err := n.backups.find(ctx)
	from, to := waitBackups, waitJoin
	if err != nil || found != (bootstrap.Backups{}) {
		from, to = to, from
	}
	n.metrics.waiting.reason.CompareAndSwap(from, to)
	return found, err
}

// measureRestore exports the age of an automatic restore. It must run before openHosts completes the directory.
func (n *Node) measureRestore(*Options) error {
	if id := n.dir.Identity(); id.Restore != nil && !id.Whole && restoration.PlanOf(id) != nil {
		if err := n.dir.SetAutoRestored(time.Now()); err != nil {
			return err
		}
	}
	at, restored := n.dir.AutoRestored()
	n.metrics.registry.MustRegister(ownGauge("auto_restore_age_seconds", "Time since this data directory was restored automatically; +Inf if never.", func() float64 {
		if !restored {
			return math.Inf(1)
		}
		return max(time.Since(at).Seconds(), 0)
	}))
	return nil
}

func (n *Node) measureAlarms() {
	for _, kind := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
		n.metrics.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "latchkey_alarm", Help: "1 while an alarm of this type is raised for any member.", ConstLabels: prometheus.Labels{"type": kind.String()},
		}, func() float64 {
			return oneIf(slices.ContainsFunc(n.cluster.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == kind }))
		}))
	}
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

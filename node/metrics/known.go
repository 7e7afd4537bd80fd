package metrics

import (
	"fmt"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/pkg/v3/runtime"

	"github.com/latchkey-db/latchkey/node/member"
)

// followKnown registers the metrics of file descriptors and peers.
func (m *Metrics) followKnown(members *member.Roster, reached func(node uint64) bool) error {
	for _, c := range []prometheus.Collector{
		openFiles("used", "Open file descriptors of this process.", runtime.FDUsage),
		openFiles("limit", "File descriptor limit of this process.", runtime.FDLimit),
		knownPeers{members, reached},
	} {
		if err := m.Registry.Register(c); err != nil {
			return fmt.Errorf("register metrics: %w", err)
		}
	}
	return nil
}

var (
	peerLabels = []string{"Local", "Remote"}
	knownDesc  = prometheus.NewDesc("etcd_network_known_peers", "Cluster members; always 1.", peerLabels, nil)
	activeDesc = prometheus.NewDesc("etcd_network_active_peers", "Whether a peer is reachable: 1 or 0.", peerLabels, nil)
)

// knownPeers exports the current members.
type knownPeers struct {
	members *member.Roster
	reached func(node uint64) bool
}

// Describe implements prometheus.Collector.
func (knownPeers) Describe(to chan<- *prometheus.Desc) {
	to <- knownDesc
	to <- activeDesc
}

// Collect implements prometheus.Collector.
func (k knownPeers) Collect(to chan<- prometheus.Metric) {
	self := strconv.FormatUint(k.members.Self(), 16)
	for _, id := range k.members.Nodes() {
		name := strconv.FormatUint(id, 16)
		to <- prometheus.MustNewConstMetric(knownDesc, prometheus.GaugeValue, 1, self, name)
		if id == k.members.Self() {
			continue
		}
		active := 0.0
		if k.reached(id) {
			active = 1
		}
		to <- prometheus.MustNewConstMetric(activeDesc, prometheus.GaugeValue, active, self, name)
	}
}

// openFiles is a gauge of file descriptors. It is 0 if the operating system does not report them.
func openFiles(name, help string, count func() (uint64, error)) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "os", Subsystem: "fd", Name: name, Help: help}, func() float64 {
		n, err := count()
		if err != nil {
			return 0
		}
		return float64(n)
	})
}

package node

import (
	"fmt"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/pkg/v3/runtime"

	"github.com/latchkey-db/latchkey/internal/member"
)

// know registers what a node knows without being told: its files, and the cluster's nodes.
// reached reports whether calls to another node are carried now.
func (m *metrics) know(members *member.Roster, reached func(node uint64) bool) error {
	for _, c := range []prometheus.Collector{
		openFiles("used", "Open file descriptors of this process.", runtime.FDUsage),
		openFiles("limit", "File descriptor limit of this process.", runtime.FDLimit),
		knownPeers{members, reached},
	} {
		if err := m.registry.Register(c); err != nil {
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

// knownPeers tells of the nodes that are members now.
type knownPeers struct {
	members *member.Roster
	reached func(node uint64) bool
}

// Describe names the metrics.
func (knownPeers) Describe(to chan<- *prometheus.Desc) {
	to <- knownDesc
	to <- activeDesc
}

// Collect tells their values.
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

// openFiles is a gauge of file descriptors, 0 where the system does not tell.
func openFiles(name, help string, count func() (uint64, error)) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "os", Subsystem: "fd", Name: name, Help: help}, func() float64 {
		n, err := count()
		if err != nil {
			return 0
		}
		return float64(n)
	})
}

package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/system"
)

// FollowMember exports the state of a member whose system shard runs. reached reports whether a peer is reachable now.
func (m *Metrics) FollowMember(of *member.Member, reached func(node uint64) bool) error {
	if err := m.followShards(of.Cluster, of.Replicas); err != nil {
		return err
	}
	m.Flag("disk_slow", "1 while this node routes around its disk, which is much slower than its peers'.", of.Placement.DiskSlow)
	m.Flag("peer_links_slow", "1 while this node avoids leading, because its links are much slower than its peers'.", of.Placement.LinksSlow)
	m.followAlarms(of.Cluster)
	return m.followKnown(of.Roster, reached)
}

func (m *Metrics) followAlarms(cluster *system.Cluster) {
	for _, kind := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
		m.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "latchkey_alarm", Help: "1 while an alarm of this type is raised for any member.", ConstLabels: prometheus.Labels{"type": kind.String()},
		}, func() float64 {
			return OneIf(slices.ContainsFunc(cluster.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == kind }))
		}))
	}
}

package member

import (
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/shard"
)

// startTenants starts the enforcer of tenant quotas.
func (m *Member) startTenants() {
	m.Tenants = tenant.Start(tenant.Config{
		Self: m.Roster.self, State: m.Cluster.State, Mesh: m.Network, Log: m.log,
		Replica: func(id uint64) tenant.Replica {
			if d := m.Replicas.Get(id); d != nil && d.Descriptor().HasDescriptor() && !m.Replicas.Layout().Withdrawn(id) {
				return measuredReplica{d}
			}
			return nil
		},
		Leader: func(id uint64) uint64 {
			if d := m.Replicas.Serving()[id]; d != nil {
				return m.Cluster.State().Shards[id].Replicas[d.Replica().Leader().ReplicaID]
			}
			if report, _ := m.Board.Shard(id); m.Board.Up(report.Node) {
				return report.Node
			}
			return 0
		},
	})
	m.Tenants.ServePeers(&m.Calls)
}

// measuredReplica implements tenant.Replica.
type measuredReplica struct{ *shard.Data }

// Between runs fn between two applied batches.
func (r measuredReplica) Between(fn func()) { r.Replica().Between(fn) }

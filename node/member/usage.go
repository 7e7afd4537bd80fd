package member

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/latchkey-db/latchkey/keyspace/usage"
	"github.com/latchkey-db/latchkey/system"
)

// startUsage starts the service that ranks prefixes and users.
func (m *Member) startUsage() {
	m.Usage = usage.New(usage.Config{
		Self: m.Roster.self, Shards: m.shardsToScan, Mesh: m.Network,
		Settings: func() system.PlacementRecord { return m.Cluster.State().Placement.WithDefaults() },
		Nodes: func() map[uint64]string {
			names := make(map[uint64]string)
			for id, n := range m.Cluster.State().Nodes {
				names[id] = cmp.Or(n.Name, strconv.FormatUint(id, 16))
			}
			return names
		},
		Replica: func(id uint64) (usage.Store, bool) {
			// The layout omits the withdrawn replicas.
			if d := m.Replicas.Layout().Shards[id]; d != nil && d.Descriptor().HasDescriptor() {
				return d.Store(), d.Replica().Leader().ReplicaID != 0
			}
			return nil, false
		},
	})
	m.Usage.ServePeers(&m.Calls)
	m.life.Go(m.Usage.Run)
}

// shardsToScan lists each shard's leader first, because a follower may lag.
func (m *Member) shardsToScan() (shards []usage.Shard) {
	state := m.Cluster.State()
	for _, r := range state.Map.Ranges() {
		nodes := state.StoringNodes(r.Shard)
		report, _ := m.Board.Shard(r.Shard)
		if i := slices.Index(nodes, report.Node); i > 0 {
			nodes[0], nodes[i] = nodes[i], nodes[0]
		}
		shards = append(shards, usage.Shard{ID: r.Shard, Keys: r.Keys, Nodes: nodes, Report: report})
	}
	return shards
}

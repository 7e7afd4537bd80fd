package node

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/placement/reports"
	"github.com/latchkey-db/latchkey/internal/remote"
)

// startReporting starts telling the other nodes about the shards that this one leads.
func (n *Node) startReporting() {
	n.reporter = reports.Start(reports.Config{
		Self: n.membership.self, Board: &n.board, State: n.cluster.State, Replicas: n.replicas.Running,
		Send: func(ctx context.Context, node uint64, report []byte) error {
			return remote.SendReport(ctx, n.peers.mesh, node, report)
		},
	})
}

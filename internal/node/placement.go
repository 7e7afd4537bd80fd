package node

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/placement/driver"
	"github.com/latchkey-db/latchkey/internal/placement/reports"
	"github.com/latchkey-db/latchkey/internal/placement/sample"
	"github.com/latchkey-db/latchkey/internal/remote"
)

// startPlacement starts the node's reports on the shards that it leads, and its placement driver.
func (n *Node) startPlacement(o *Options) {
	n.reporter = reports.Start(reports.Config{
		Self: n.membership.self, Board: &n.board, State: n.cluster.State, Replicas: n.replicas.Running, Advise: new(sample.Sampler).Advise,
		Send: func(ctx context.Context, node uint64, report []byte) error {
			return remote.SendReport(ctx, n.peers.mesh, node, report)
		},
	})
	n.placing = driver.Start(driver.Config{
		Cluster: n.cluster, Board: &n.board, Reshard: n.resharding, Timeout: requestTimeout(o.Config), Log: n.log,
		Call: func(ctx context.Context, node uint64, request []byte) ([]byte, error) {
			return remote.CallPlacement(ctx, n.peers.mesh, node, request)
		},
	})
}

// stopPlacement stops the placement driver, the reports and the driver of reshards, which start together.
func (n *Node) stopPlacement() {
	if n.placing != nil {
		n.placing.Close()
		n.reporter.Close()
		n.resharding.Close()
	}
}

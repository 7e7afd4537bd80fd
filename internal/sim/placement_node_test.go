package sim

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/placement/reports"
	"github.com/latchkey-db/latchkey/internal/remote"
)

// These methods are about no single shard.
const reportMethod, placementMethod = 43, 46

func (p *process) startReporting() {
	p.reporter = reports.Start(reports.Config{
		Self: p.node.id, Board: &p.board, State: p.cluster.State, Replicas: p.local.Running,
		Send: func(ctx context.Context, node uint64, report []byte) error {
			return remote.SendReport(ctx, mesh{p}, node, report)
		},
	})
}

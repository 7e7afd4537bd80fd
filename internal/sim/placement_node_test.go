package sim

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/placement/driver"
	"github.com/latchkey-db/latchkey/internal/placement/reports"
	"github.com/latchkey-db/latchkey/internal/placement/sample"
	"github.com/latchkey-db/latchkey/internal/remote"
)

// These methods are about no single shard.
const reportMethod, placementMethod = 43, 46

func (p *process) startReporting() {
	p.reporter = reports.Start(reports.Config{
		Self: p.node.id, Board: &p.board, State: p.cluster.State, Replicas: p.local.Running, Advise: new(sample.Sampler).Advise,
		Send: func(ctx context.Context, node uint64, report []byte) error {
			return remote.SendReport(ctx, mesh{p}, node, report)
		},
	})
}

// startPlacing starts the placement driver. It needs the driver of reshards only with automatic sharding.
func (p *process) startPlacing() {
	p.placing = driver.Start(driver.Config{
		Cluster: p.cluster, Board: &p.board, Reshard: p.resharding, Timeout: p.node.c.options.timeout(), Log: p.data.Log(),
		Call: func(ctx context.Context, node uint64, request []byte) ([]byte, error) {
			return remote.CallPlacement(ctx, mesh{p}, node, request)
		},
	})
	p.answer()
}

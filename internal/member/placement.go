package member

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/peer/remote"
	"github.com/latchkey-db/latchkey/internal/placement/driver"
	"github.com/latchkey-db/latchkey/internal/placement/reports"
	"github.com/latchkey-db/latchkey/internal/placement/reshard"
	"github.com/latchkey-db/latchkey/internal/placement/sample"
)

// startPlacement starts the node's reports on the shards that it leads, and its placement driver.
func (m *Member) startPlacement() {
	m.Reporter = reports.Start(reports.Config{
		Self: m.Roster.self, Board: &m.Board, State: m.Cluster.State, Replicas: m.Replicas.Running, Advise: new(sample.Sampler).Advise,
		Send: func(ctx context.Context, node uint64, report []byte) error {
			return remote.SendReport(ctx, m.Network, node, report)
		},
	})
	if m.c.Hooks.ManualPlacement {
		return
	}
	m.Placing = driver.Start(driver.Config{
		Cluster: m.Cluster, Board: &m.Board, Reshard: m.Resharding, Timeout: m.c.Timeout, Log: m.log,
		Call: func(ctx context.Context, node uint64, request []byte) ([]byte, error) {
			return remote.CallPlacement(ctx, m.Network, node, request)
		},
	})
}

// stopPlacement stops the placement driver, the reports and the driver of reshards, which start together.
func (m *Member) stopPlacement() {
	if m.Placing != nil {
		m.Placing.Close()
	}
	if m.Resharding != nil {
		m.Reporter.Close()
		m.Resharding.Close()
	}
}

// startResharding starts the driver of reshards. It runs before the node serves, because a crash may have
// left shards that only a driver activates.
func (m *Member) startResharding() {
	m.Resharding = reshard.Start(reshard.Config{
		Cluster: m.Cluster, Replicas: m.Replicas,
		Leaders:  m.Leaders(),
		Election: m.c.Election, Timeout: m.c.Timeout, Log: m.log,
		Spacing: m.c.ReshardSpacing, CheckSpace: m.c.CheckSpace, Stall: m.c.Hooks.ReshardStep,
	})
}

package placement

import (
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/placement/internal/driver"
	"github.com/latchkey-db/latchkey/placement/internal/members"
	"github.com/latchkey-db/latchkey/placement/internal/reshard"
	"github.com/latchkey-db/latchkey/placement/internal/sample"
	"github.com/latchkey-db/latchkey/router/reports"
)

// startPlacement starts the node's reports on the shards that it leads, and its placement driver.
func (s *Service) startPlacement() {
	s.reporter = reports.Start(reports.Config{
		Self: s.c.Self, Board: s.c.Board, State: s.node.Cluster.State, Replicas: s.replicas.Running, Advise: sample.New(s.c.Board).Advise,
		Condition: s.condition, CPU: s.c.CPU, Changed: s.changed, Mesh: s.node.Network,
	})
	if s.c.ManualPlacement {
		return
	}
	s.driver = driver.Start(driver.Config{
		Cluster: s.node.Cluster, Board: s.c.Board, Reshard: s.resharder, Timeout: s.c.Timeout, Log: s.c.Log, Probation: s.probation,
		Mesh: s.node.Network,
	})
}

// startResharding starts the driver of reshards. It runs before the node serves, because a crash may have
// left shards that only a driver activates.
func (s *Service) startResharding() {
	s.resharder = reshard.Start(reshard.Config{
		Cluster: s.node.Cluster, Replicas: s.replicas, Board: s.c.Board,
		Leaders:  s.node.Leaders(),
		Election: s.c.Election, Timeout: s.c.Timeout, Log: s.c.Log,
		Spacing: s.c.ReshardSpacing, CheckSpace: s.c.CheckSpace, Stall: s.c.ReshardStep,
	})
}

// driveMembers starts the driver that reconciles the replicas of the shards that this node leads with the record.
func (s *Service) driveMembers() *members.Driver {
	return members.Start(members.Config{
		Record: s.node.Cluster, Groups: s.node.Groups, Applied: s.node.Applied, Log: s.c.Log,
		Yield: s.policy.Yield, Linger: s.c.Timeout,
		Host: func(shardID, node uint64) string {
			if shardID == shardmap.SystemShard {
				return s.c.SystemHostID(node)
			}
			return s.c.DataHostID(node)
		},
	})
}

package health

import (
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

// full returns those of some nodes whose disks are full.
func (c *checking) full(nodes []uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(nodes), func(node uint64) bool {
		return c.Probes[node].Vitals.Sum(vitals.SpaceLevel).Value < float64(diskspace.Full)
	})
}

// spaceFirst extends the remedy for a shard's missing voters if a lack of disk space may keep them behind.
func (c *checking) spaceFirst(g *group, remedy string) string {
	behind := without(g.voters, g.current)
	full := c.full(behind)
	cramped := slices.DeleteFunc(behind, func(node uint64) bool {
		return !slices.Contains(full, node) && c.Probes[node].Vitals.Sum(vitals.SnapshotNeeds).Value == 0
	})
	if len(cramped) == 0 {
		return remedy
	}
	return c.freeSpaceOn(cramped) + ", then " + remedy
}

// freeSpaceOn returns the remedy for full disks.
func (c *checking) freeSpaceOn(nodes []uint64) string {
	return "free or add disk space on " + list(namesOf(c.State, nodes))
}

// checkSpaceAfterStop adds a blocker if stopping some nodes would make a shard's quorum depend on a full disk. A shard
// that already depends on one blocks nothing, because the operator may have to stop a node to grow its volume.
func (c *checking) checkSpaceAfterStop(g *group, stop []uint64) {
	current, need := among(g.voters, g.current), quorum(g.voters)
	left := without(current, stop)
	roomy := without(current, c.full(current))
	if g.shard == shardmap.SystemShard || len(left) < need || len(roomy) < need || len(without(roomy, stop)) >= need {
		return
	}
	full := c.full(left)
	c.blockers.addShard(g.shard, "puts and acquires would fail without "+list(namesOf(c.State, among(g.voters, stop)))+
		", because the quorum would depend on a full disk", "first "+c.freeSpaceOn(full), namesOf(c.State, full))
}

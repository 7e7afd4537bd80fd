package health

import (
	"slices"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/natural"
	"github.com/latchkey-db/latchkey/placement/vitals"
	"github.com/latchkey-db/latchkey/system"
)

func (c *checking) nodesByName() []system.NodeRecord {
	nodes := c.State.SortedNodes()
	slices.SortStableFunc(nodes, func(a, b system.NodeRecord) int { return natural.Compare(a.Name, b.Name) })
	return nodes
}

// members describes every member, including those that did not respond.
func (c *checking) members() (members []*latchkeyv1.CheckedMember) {
	for _, n := range c.nodesByName() {
		p, responded := c.Probes[n.ID]
		m := &latchkeyv1.CheckedMember{MemberId: n.ID, Name: n.Name, Zone: n.Zone, Responded: responded, Version: p.Vitals.Version}
		if p.Vitals.Has(vitals.FreeSpace) {
			m.FreeBytes = new(int64(p.Vitals.Sum(vitals.FreeSpace).Value))
		}
		members = append(members, m)
	}
	return members
}

// backupAge returns the age in seconds of the newest verified backup that a member has seen, or nil.
func (c *checking) backupAge() *int64 {
	if age := c.least(vitals.BackupAge); age < vitals.Infinite {
		return new(int64(age))
	}
	return nil
}

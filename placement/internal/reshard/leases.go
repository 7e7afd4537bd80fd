package reshard

import (
	"fmt"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/system"
)

// leaseCopies returns what each target must have of a lease, as the sources stand now. The target that
// will own the lease gets its record. Any other target with keys of it gets a shadow, and is registered
// in that record. A record on a shard outside the reshard stays as it is: its registration of a source
// stands for that source's descendants.
//
// The sources may change meanwhile. That marks the lease as changed, so the last round sees a still state.
func (c *copier) leaseCopies(state *system.State, id int64) ([]*reshardcmd.Lease, error) {
	copies := make([]*reshardcmd.Lease, len(c.targets))
	for i := range copies {
		copies[i] = &reshardcmd.Lease{Id: id}
	}
	var record *reshardcmd.Lease
	for _, s := range c.sources {
		table := s.LeaseTable()
		ref, ok := table.RefOf(id)
		if !ok {
			continue
		}
		without := len(copies)
		table.Every(id, func(key []byte) bool {
			if l := copies[c.targetOf(key)]; !l.GetShadow() {
				l.Shadow, l.Incarnation, without = true, ref.Incarnation, without-1
			}
			return without > 0
		})
		if rec, ok := table.Get(id); ok {
			registered, known := state.Descendants(table.Registered(id)...)
			if !known {
				return nil, fmt.Errorf("lease %x is registered for an unknown shard: %v", id, table.Registered(id))
			}
			record = &reshardcmd.Lease{
				Id: id, Incarnation: rec.Incarnation, Ttl: rec.TTL, AgingNanos: int64(rec.Checkpoint), Expired: rec.Ending,
				Receipt:    table.Receipt(id),
				Registered: slices.DeleteFunc(registered, func(shardID uint64) bool { return slices.Contains(c.w.plan.Sources, shardID) }),
			}
		}
	}
	if record == nil {
		return copies, nil
	}
	owner := c.w.plan.Map.Owner(keys.LeasePosition(id))
	for i, t := range c.targets {
		if t.Shard == owner {
			copies[i] = record
		} else if copies[i].GetShadow() {
			record.Registered = append(record.Registered, t.Shard) // the targets have the highest IDs
		}
	}
	return copies, nil
}

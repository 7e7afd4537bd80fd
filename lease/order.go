package lease

import (
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// GrantOrder returns the IDs of records in the order for a backup, which stores no incarnations. If a restore grants
// them in this order, on any number of shards, a lease and its keys.DelayLease get consecutive incarnations only if they
// had them before.
func GrantOrder(records map[int64]Record) []int64 {
	var first, last []int64
	paired := make(map[int64]bool)
	ids := slices.Sorted(maps.Keys(records))
	for _, id := range ids {
		delay, ok := keys.DelayLease(id)
		if !ok {
			continue
		}
		last = append(last, id)
		if r, ok := records[delay]; ok && r.Incarnation == records[id].Incarnation+1 {
			last, paired[delay] = append(last, delay), true
		}
	}
	// Any other lease that could become the second of a pair precedes its neighbour.
	for _, id := range ids {
		if _, ok := keys.DelayLease(id); !ok && !paired[id] {
			first = append(first, id)
		}
	}
	return append(first, last...)
}

package health

import (
	"fmt"
	"maps"
	"slices"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/natural"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/system"
)

// minSpread is the least number of zones, and of replicas, with which a shard can survive the loss of any zone.
const minSpread = 3

// ZoneRisks returns the shards that, as they are placed now, lose their quorum with one zone.
func ZoneRisks(state *system.State) []*latchkeyv1.Finding {
	zones := make(map[string][]uint64)
	for _, n := range state.Nodes {
		if n.Zone != "" {
			zones[n.Zone] = append(zones[n.Zone], n.ID)
		}
	}
	var risks findings
	for _, zone := range slices.SortedFunc(maps.Keys(zones), natural.Compare) {
		for _, shard := range shardIDs(state) {
			voters := state.StoringNodes(shard)
			inside := namesOf(state, among(voters, zones[zone]))
			if len(inside) == 0 || len(voters)-len(inside) >= quorum(voters) {
				continue
			}
			remedy := "see latchkey placement plan; if it plans no move, add nodes in other zones"
			switch factor := state.Placement.Factor; {
			case shard == shardmap.SystemShard || factor == 0 || len(zones) < minSpread:
				remedy = "spread the members evenly over at least three zones"
			case factor < minSpread:
				remedy = "run latchkey placement set --replication-factor 3"
			}
			risks.addShard(shard, fmt.Sprintf("no quorum if zone %s fails, which has %d of %d voters (%s)", zone, len(inside), len(voters), list(inside)), remedy, inside)
		}
	}
	return risks.finish()
}

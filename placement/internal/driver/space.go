package driver

import (
	"slices"
	"strconv"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/base/natural"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
	"github.com/latchkey-db/latchkey/system/planner"
)

// spaceWarnings names the nodes that lack disk space, and the shards that reject puts as a result.
func spaceWarnings(state *system.State, view *planner.Cluster, board *reports.Board) (warnings []string) {
	for id := range state.Nodes {
		switch board.Condition(id).Space {
		case diskspace.Enough:
		case diskspace.Short:
			warnings = append(warnings, view.Name(id)+" is short of disk space, so it avoids leading and gets no new replicas; free or add space")
		case diskspace.Full, diskspace.Exhausted:
			warnings = append(warnings, view.Name(id)+" has a full disk, so it may pause the data replicas that no quorum needs; "+
				"free or add space before you stop another node")
		}
	}
	slices.SortFunc(warnings, natural.Compare)
	var shards []string
	for i := range view.Shards {
		if id := view.Shards[i].ID; board.OutOfSpace(state, id) {
			shards = append(shards, strconv.FormatUint(id, 10))
		}
	}
	slices.SortFunc(shards, natural.Compare)
	if len(shards) > 0 {
		warnings = append(warnings, "these shards reject puts and acquires until a quorum has enough disk space: "+strings.Join(shards, ","))
	}
	return warnings
}

package command

import (
	"fmt"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// describeHoldups returns a line for a pause, and one for each node that is not up.
func describeHoldups(status *placementStatus) (lines []string) {
	if status.GetSettings().GetPaused() {
		lines = append(lines, "Placement is paused, so it starts no steps, not even repairs. To continue, run: latchkey placement resume")
	}
	// A stale status has a warning instead, because its node cannot tell what placement will do.
	if status.GetStale() {
		return lines
	}
	for _, n := range status.GetNodes() {
		// The node that has answered counts as down until its first report.
		if n.GetState() != "up" && n.GetName() != status.GetDriver() {
			lines = append(lines, fmt.Sprintf("%s is %s. %s", n.GetName(), n.GetState(), describeOutage(status, n)))
		}
	}
	return lines
}

// describeOutage says what follows from a node that is down or dead.
func describeOutage(status *placementStatus, node *latchkeyv1.PlacementNode) string {
	settings := status.GetSettings()
	factor := settings.GetReplicationFactor()
	if factor == 0 {
		return "Without a replication factor, placement does not rebuild its replicas. Start or replace it."
	}
	voters := make(map[string]int32) // by state
	for _, n := range status.GetNodes() {
		if n.GetRole() == "voter" {
			voters[n.GetState()]++
		}
	}
	usable := voters["up"] + voters["down"]
	groups, full := max(usable/factor, 1), (usable+voters["dead"])/factor
	switch dead, empty := node.GetState() == "dead", node.GetReplicas() == 0; {
	case !empty && voters["up"] < factor:
		return "Too few nodes are up to rebuild its replicas. Start or replace it."
	case dead && node.GetRole() == "voter" && groups < full:
		return fmt.Sprintf("Until it returns or is replaced, the cluster has only %d of its %d groups of nodes, and less capacity.", groups, full)
	case empty:
		return "It holds no replicas. Start, replace or remove it."
	case dead || node.GetRole() == "draining" || node.GetRole() == "leaving":
		return "Its replicas are due to be rebuilt on other nodes."
	}
	return fmt.Sprintf("Its replicas are rebuilt on other nodes once it has been down for %v (--dead-after).", time.Duration(settings.GetDeadAfterSeconds())*time.Second)
}

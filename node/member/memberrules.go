package member

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/system"
)

// memberRules validates membership changes as etcd does, by which members have started, are reachable and have caught up.
type memberRules struct {
	state *system.State
	// strict is --strict-reconfig-check. Without it, only changes that would cost the cluster its majority are rejected.
	strict bool
	// reached reports whether this node can reach another. With long, that must have held for etcd's health interval,
	// within which this node would have noticed a failure.
	reached func(id uint64, long bool) bool
	// caughtUp reports whether a node has applied about as much as this one.
	caughtUp func(id uint64) bool
	// short reports whether a node is short of disk space.
	short func(id uint64) bool
}

// voting returns the members that vote in the system shard, or will.
func (r *memberRules) voting() []system.NodeRecord {
	var all []system.NodeRecord
	for _, m := range r.state.SortedNodes() {
		if r.state.MayVote(shardmap.SystemShard, m.ID) {
			all = append(all, m)
		}
	}
	return all
}

// mayAdd checks whether a member may be added. With one more voter, the started members must still be a majority. So must
// the reachable members, without counting the new voter or the learner after its promotion.
func (r *memberRules) mayAdd(learner bool) error {
	if !r.strict || r.state.Placement.SystemVoters != 0 { // a standby changes no quorum
		return nil
	}
	all := r.voting()
	started, reached := 0, 0
	for _, m := range all {
		if m.Started() {
			started++
		}
		if r.reached(m.ID, true) {
			reached++
		}
	}
	switch {
	case len(all) == 1 && (learner || started == 1): // a single member may always grow
		return nil
	case !learner && started < majority(len(all)+1):
		return system.ErrNotStarted
	case reached < majority(len(all)+1):
		return system.ErrUnhealthy
	}
	return nil
}

// mayVote checks whether a learner, which has started, may become a voter.
func (r *memberRules) mayVote() error {
	started, all := 1, 1
	for _, m := range r.voting() {
		all++
		if m.Started() {
			started++
		}
	}
	if r.strict && started < majority(all) {
		return system.ErrNotStarted
	}
	return nil
}

// mayRemove checks whether a member may be removed. If it votes, a majority of the other voters must have started, be
// reachable and have caught up. If the member is reachable itself, the others may depend on it, so they must have been
// reachable for the health interval.
func (r *memberRules) mayRemove(gone system.NodeRecord) error {
	if err := r.mayDrain(gone.ID); err != nil {
		return err
	}
	if gone.Learner {
		return nil
	}
	long := r.strict && r.reached(gone.ID, false)
	// Without a factor, nothing replaces the member's replicas, so a majority with disk space must remain.
	needsSpace := long && r.state.Placement.Factor == 0 && !r.short(gone.ID)
	all, started, live := 0, 0, 0
	for _, m := range r.voting() {
		if m.ID == gone.ID {
			continue
		}
		all++
		if m.Started() {
			started++
		}
		if !m.Leaving && r.reached(m.ID, long) && (!needsSpace || !r.short(m.ID)) && r.caughtUp(m.ID) {
			live++
		}
	}
	switch {
	case (r.strict || all == 0) && started < majority(all):
		return system.ErrNotStarted
	case live < majority(all):
		return system.ErrUnhealthy
	case long:
		return r.mayOverlap(gone.ID)
	}
	return nil
}

// mayOverlap checks the removal of a reachable voter while other voters are leaving. An operator whose request has
// timed out may take them all for removed, and stop them.
func (r *memberRules) mayOverlap(id uint64) error {
	leaving := slices.DeleteFunc(r.state.SortedNodes(), func(m system.NodeRecord) bool { return m.Learner || !m.Leaving })
	if len(leaving) == 0 {
		return nil
	}
	const remedy = "wait for it with latchkey member remove, then retry"
	for _, m := range leaving {
		if !r.reached(m.ID, false) {
			return fmt.Errorf("%w: %s is down and still leaving; %s", system.ErrLeaving, nameOf(m), remedy)
		}
	}
	for _, shardID := range append([]uint64{shardmap.SystemShard}, slices.Sorted(maps.Keys(r.state.Shards))...) {
		h := r.state.Shard(shardID)
		voters, staying := 0, 0
		for replica, node := range h.Replicas {
			if replica == h.Joining || !r.state.MayVote(shardID, node) {
				continue
			}
			voters++
			if node != id && !r.state.Nodes[node].Leaving && r.reached(node, false) {
				staying++
			}
		}
		if r.state.ReplicaOf(shardID, id) != 0 && staying < majority(voters) {
			return fmt.Errorf("%w: %s is still leaving, and shard %d has no quorum without both members; %s", system.ErrLeaving, nameOf(leaving[0]), shardID, remedy)
		}
	}
	return nil
}

// nameOf returns a member's name, or its ID if it has never started.
func nameOf(m system.NodeRecord) string { return cmp.Or(m.Name, fmt.Sprintf("%x", m.ID)) }

// mayDrain checks that a member's data replicas can be moved away, if the cluster has a replication factor. A move adds a replica
// before it removes one, so it succeeds if the shard has a quorum now.
func (r *memberRules) mayDrain(id uint64) error {
	if r.state.Placement.Factor == 0 {
		return nil
	}
	if err := r.state.CheckWithout(id); err != nil {
		return err
	}
	for _, shardID := range slices.Sorted(maps.Keys(r.state.Shards)) {
		if r.state.Placement.Paused && r.state.ReplicaOf(shardID, id) != 0 {
			return fmt.Errorf("%w: placement is paused; resume it, or move the replica of shard %d first", system.ErrCannotDrain, shardID)
		}
	}
	return r.checkQuorums(id)
}

// checkQuorums checks that each data shard of a member has a quorum. Without a factor, the system shard stands for them.
func (r *memberRules) checkQuorums(id uint64) error {
	for _, shardID := range slices.Sorted(maps.Keys(r.state.Shards)) {
		if r.state.Placement.Factor == 0 || r.state.ReplicaOf(shardID, id) == 0 {
			continue
		}
		storing := r.state.StoringNodes(shardID)
		reached := slices.DeleteFunc(slices.Clone(storing), func(node uint64) bool { return !r.reached(node, false) })
		if len(reached) < majority(len(storing)) {
			return fmt.Errorf("%w: shard %d has no quorum, with %d of %d replicas reachable; start its nodes first",
				system.ErrCannotDrain, shardID, len(reached), len(storing))
		}
	}
	return nil
}

// majority is how many of some members are more than half of them.
func majority(members int) int { return members/2 + 1 }

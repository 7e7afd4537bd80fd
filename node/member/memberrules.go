package member

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/system"
)

// memberRules judge changes of the members as etcd does, by who has started, who is reached and who has caught up.
type memberRules struct {
	state *system.State
	// strict is --strict-reconfig-check: without it only what takes the majority from a cluster is refused.
	strict bool
	// reached reports whether a node is there, as far as this one knows, and with long for so long that it may be counted
	// on: etcd's health interval, in which this node would have missed it.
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

// mayCome judges whether a member may be added: one more that votes must leave those that have started a majority, and
// those that are reached must be one although the new one, or the learner when it is promoted, is not there.
func (r *memberRules) mayCome(learner bool) error {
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
	case len(all) == 1 && (learner || started == 1): // one alone grows
		return nil
	case !learner && started < majority(len(all)+1):
		return system.ErrNotStarted
	case reached < majority(len(all)+1):
		return system.ErrUnhealthy
	}
	return nil
}

// mayVote judges whether a learner, which has started, may vote.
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

// mayGo judges whether a member may be removed. If it votes a majority of the others must have started, and be
// there and have caught up: for long if it is there, too, and so may be one that they need.
func (r *memberRules) mayGo(gone system.NodeRecord) error {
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

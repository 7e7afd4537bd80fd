package planner

import (
	"cmp"
	"fmt"
	"slices"
)

const (
	// usualFactor is the lowest replication factor that survives a failure, and usualVoters the cap that the manual suggests.
	usualFactor = 3
	usualVoters = 5
	// manyGrants is the share of the requests from which leases that name no lock matter. A lock cycle with such a
	// lease has one grant in three or four requests.
	manyGrants = 0.1

	stillMeasuring = "placement is still measuring the load"

	addCommand = "etcdctl member add NAME --peer-urls=URL"
	setCommand = "latchkey placement set"
)

// advise says why some nodes add no capacity. It is silent while a member is down or leaving, because the groups are
// then not those that the operator has chosen.
func (p *planning) advise() {
	if slices.ContainsFunc(p.Nodes, func(n Node) bool { return !n.Up || n.Leaving }) {
		return
	}
	for _, text := range []string{p.learnerAdvice(), p.factorAdvice(), p.leftoverAdvice(), p.spreadAdvice(), p.leaseAdvice(), p.voterAdvice()} {
		if text != "" {
			p.Advice = append(p.Advice, text)
		}
	}
}

func (p *planning) learnerAdvice() string {
	i := slices.IndexFunc(p.Nodes, func(n Node) bool { return !n.Eligible && !n.Draining })
	if i < 0 || p.Factor == 0 {
		return ""
	}
	id := p.Nodes[i].ID
	return fmt.Sprintf("%s is a learner, so it joins no group. To promote it, run: etcdctl member promote %x", p.Name(id), id)
}

// factorAdvice covers a cluster that has too high a replication factor for two groups, or none.
func (p *planning) factorAdvice() string {
	nodes, factor := len(p.usable), cmp.Or(p.Factor, len(p.usable))
	if len(p.Copysets) > 1 || factor <= usualFactor || p.Factor != 0 && (nodes == p.Factor || nodes < 2*usualFactor) {
		return ""
	}
	text := fmt.Sprintf("every node holds every shard, so %d nodes carry no more writes than %d.", nodes, usualFactor)
	if p.Factor != 0 {
		text = fmt.Sprintf("a lower replication factor would divide the %d nodes into groups.", nodes)
	}
	if survived(factor) > survived(usualFactor) {
		text += fmt.Sprintf(" With a factor of %d, a shard survives the loss of only %s instead of %d.",
			usualFactor, count(survived(usualFactor), "node"), survived(factor))
	}
	action := " To spread the load, run: "
	if missing := 2*usualFactor - nodes; missing > 0 {
		action = fmt.Sprintf(" To spread the load, add %s for a second group, and run: ", count(missing, "node"))
	}
	return fmt.Sprintf("%s%s%s --replication-factor %d%s", text, action, setCommand, usualFactor, when(!p.Auto, " --auto-shard on"))
}

// leftoverAdvice covers the nodes that are too few for another group. They take load only from a group with several shards.
func (p *planning) leftoverAdvice() string {
	large := slices.IndexFunc(p.Copysets, func(set []uint64) bool { return len(set) > p.Factor })
	if large < 0 {
		return ""
	}
	// A node that holds every shard of its group carries as much as without the leftover nodes.
	size := len(p.Copysets[large])
	if p.shardsOn(large)*(size-p.Factor) >= size {
		return ""
	}
	return fmt.Sprintf("%d nodes form only %s of %d, and the rest add no capacity for shards. Another group needs %s. For each, run: %s",
		len(p.usable), count(len(p.Copysets), "group"), p.Factor, count(2*p.Factor-size, "more node"), addCommand)
}

// spreadAdvice covers the groups that stay empty, or that share a high load unevenly, although no step is left.
func (p *planning) spreadAdvice() string {
	if len(p.Copysets) < 2 || len(p.Steps) > 0 || p.Resharding || slices.ContainsFunc(p.shards, func(s *placed) bool { return s.Move.Running || s.Leader == 0 }) {
		return ""
	}
	var empty []uint64
	for i, set := range p.Copysets {
		if p.shardsOn(i) == 0 {
			empty = append(empty, set...)
		}
	}
	switch {
	case len(empty) > 0:
		return "no shard is on " + p.names(empty) + ", because " + cmp.Or(p.whyUnmoved(false), p.whyUneven())
	case p.load >= p.SplitLoad && p.uneven() && !p.measuring():
		return "the groups share the load unevenly, because " + p.whyUneven()
	}
	return ""
}

// whyUnmoved returns what holds back a shard that shares its copyset, or "". A recent move of placement counts only if
// recent is set, because it keeps no shard from an empty copyset.
func (p *planning) whyUnmoved(recent bool) string {
	for _, s := range p.shards {
		switch {
		case p.shardsOn(s.copyset) == 1:
		case p.measuring():
			return stillMeasuring
		case s.pinned():
			return fmt.Sprintf("you have moved shard %d, and placement leaves it alone for %v after that move", s.ID, p.RecentFor)
		case s.Move.Backoff:
			return fmt.Sprintf("the last move of shard %d was cancelled, and placement waits before it retries", s.ID)
		case recent && s.Move.Recent && s.Move.From != 0 && p.copysetOf(s.Move.From) != s.copyset:
			return fmt.Sprintf("shard %d has left %s, and does not return there for %v after that move", s.ID, p.Name(s.Move.From), p.RecentFor)
		}
	}
	return ""
}

// whyUneven returns what keeps the load from spreading, and the remedy if there is one.
func (p *planning) whyUneven() string {
	straddling := slices.DeleteFunc(slices.Clone(p.shards), func(s *placed) bool { return s.Load == 0 || !p.straddles(s) })
	switch {
	case !p.Auto:
		return fmt.Sprintf("automatic sharding is off. To split shards that take at least %.0f writes/s, run: %s --auto-shard on", p.SplitLoad, setCommand)
	case p.measuring():
		return stillMeasuring
	case p.load < 1:
		return fmt.Sprintf("the cluster is idle. Placement splits a shard that takes at least %.0f writes/s", p.SplitLoad)
	case len(straddling) == 0:
		return cmp.Or(p.whyUnmoved(true), "no split or move would gain enough to be worth its cost")
	}
	s := slices.MaxFunc(straddling, func(a, b *placed) int { return cmp.Compare(a.Load, b.Load) })
	switch {
	case s.Hot != nil && s.HotIsLock:
		return fmt.Sprintf("the lock %q takes most writes of shard %d. Its holders take turns, so no setting helps; use more lock names", s.Hot, s.ID)
	case s.Hot != nil:
		return fmt.Sprintf("the key %q takes most writes of shard %d. No setting helps; spread these writes over more keys", s.Hot, s.ID)
	case s.Load < p.SplitLoad && (s.Obstacle == "" || s.Load*idleHysteresis < p.SplitLoad):
		// Half a fair share also lets the parts of the shard be split.
		return fmt.Sprintf("shard %d takes %.0f writes/s, and is split only from %.0f. If its nodes are short of CPU, run: %s --split-load %.0f",
			s.ID, s.Load, p.SplitLoad, setCommand, max(min(s.Load, p.fair())/2, 1))
	case s.Obstacle != "":
		return fmt.Sprintf("placement finds no split key for shard %d: %s. To choose one yourself, run: latchkey shard split KEY", s.ID, s.Obstacle)
	case s.LoadKey == nil:
		return fmt.Sprintf("placement is still looking for a split key for shard %d", s.ID)
	}
	return fmt.Sprintf("a few locks or keys take most writes of shard %d, and no split key divides them better. No setting helps; use more names", s.ID)
}

// leaseAdvice covers a load whose locks mostly lie on another shard than their new leases.
func (p *planning) leaseAdvice() string {
	var grants float64
	for _, s := range p.shards {
		grants += s.UnnamedGrants * s.Load
	}
	if len(p.shards) < 2 || p.load < p.SplitLoad || grants < manyGrants*p.load {
		return ""
	}
	return "many leases are granted without the name of a lock, so they often lie on another shard than their keys, which costs extra writes. " +
		"No setting helps; reuse each session or lease for many locks"
}

// voterAdvice covers a system shard in which more members vote than it needs.
func (p *planning) voterAdvice() string {
	voters, limit := 0, max(usualVoters, p.Factor|1)
	for _, n := range p.Nodes {
		voters += rank(n.Eligible || n.Draining)
	}
	if p.SystemVoters != 0 || len(p.Copysets) < 2 || len(p.shards) < 2 || voters <= limit {
		return ""
	}
	text := fmt.Sprintf("all %d members vote in the system shard, so each batch of writes needs %d of them.", voters, voters/2+1)
	if survived(limit) < survived(voters) {
		text += fmt.Sprintf(" With %d voters, the system shard survives the loss of only %s at once instead of %d.",
			limit, count(survived(limit), "voter"), survived(voters))
	} else {
		text += fmt.Sprintf(" With %d voters, it needs %d, and the system shard still survives the loss of %s at once.",
			limit, limit/2+1, count(survived(limit), "voter"))
	}
	return fmt.Sprintf("%s To make writes cheaper, run: %s --system-voters %d", text, setCommand, limit)
}

// survived returns the number of failures that a Raft group survives.
func survived(voters int) int { return (voters - 1) / 2 }

func count(n int, noun string) string { return fmt.Sprint(n, " ", noun, when(n != 1, "s")) }

package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

const (
	// hysteresis is the ratio of the split thresholds to the merge thresholds.
	hysteresis = 4
	// BusyLimit is the fraction of its time above which a shard's apply loop limits it.
	BusyLimit = 0.7
	// coresPerShard is how many cores one busy shard can use, together with its requests.
	coresPerShard = 3
	// maxShare is how many times its fair share of the load one shard may have while there are enough shards.
	maxShare = 2
)

// mergeable returns the neighbours to merge next, or nil. It prefers a pair that shares more nodes, so the
// choice stays the same while one is moved to the other.
func (p *planning) mergeable() (left, right *placed) {
	// A stall looks like idleness.
	if !p.Auto || slices.ContainsFunc(p.Nodes, func(n Node) bool { return !n.Up }) {
		return nil, nil
	}
	most := -1
	for i := 1; i < len(p.shards); i++ {
		a, b := p.shards[i-1], p.shards[i]
		idle := a.Observed && b.Observed && (a.Peak+b.Peak)*hysteresis < p.SplitLoad && (a.Busy+b.Busy)*hysteresis < BusyLimit
		if !b.AutoSplit || !idle || (a.Bytes+b.Bytes)*hysteresis >= p.SplitBytes || a.pinned() || b.pinned() {
			continue
		}
		if n := overlap(a.after(), b.after()); n > most {
			left, right, most = a, b, n
		}
	}
	return left, right
}

// colocate sends the right source of a merge to the nodes of the left one.
func (p *planning) colocate(left, right *placed) {
	left.merging, right.merging = true, true
	if !slices.Equal(left.target, right.target) {
		right.copyset, right.reason = left.copyset, fmt.Sprintf("the shard is idle and will be merged with shard %d", left.ID)
		p.retarget(right, left.target)
	}
}

// reshard plans at most one split or merge, and only if no replica has to move.
func (p *planning) reshard(left, right *placed) {
	if !p.Auto {
		return
	}
	step, source := p.split()
	if source == nil && right != nil && slices.Equal(left.StoringNodes, right.StoringNodes) {
		step, source = Step{Action: Merge, Key: right.Start, Wait: p.unhealthy(left.Shard), Reason: fmt.Sprintf(
			"shards %d and %d are small, and peaked at %.0f writes/s together", left.ID, right.ID, left.Peak+right.Peak)}, right
	}
	if source == nil || slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Shard == source.ID }) {
		return
	}
	moving := slices.ContainsFunc(p.shards, func(s *placed) bool { return s.Move.Running }) ||
		slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Wait == "" })
	step.Shard = source.ID
	step.Wait = cmp.Or(p.paused(), p.unsettled(), when(moving, "replicas are moving"), p.unhealthy(source.Shard), step.Wait,
		when(p.ReshardBackoff, "a split or merge failed recently"),
		when(slices.ContainsFunc(p.shards, func(s *placed) bool { return !s.Measured && s.Leader != 0 }), "the load of a shard is still being measured"))
	p.Steps = append(p.Steps, step)
}

// split returns the split of the most loaded shard that needs one and has a split key. It also notes the
// shards that no split can help.
func (p *planning) split() (step Step, source *placed) {
	for _, s := range slices.SortedStableFunc(slices.Values(p.shards), func(a, b *placed) int { return cmp.Compare(b.Load, a.Load) }) {
		if s.Hot != nil && (s.Load >= p.SplitLoad || s.Busy >= BusyLimit) {
			p.Hot = append(p.Hot, s.ID)
		}
		reason, large := p.overloaded(s), s.Bytes > p.SplitBytes
		key := s.LoadKey
		if reason != "" && key == nil && s.Obstacle != "" {
			p.warnf("shard %d is loaded but is not split: %s", s.ID, s.Obstacle)
		}
		if large && (reason == "" || key == nil) {
			reason, key = fmt.Sprintf("the shard holds %d bytes, and the limit is %d", s.Bytes, p.SplitBytes), s.SizeKey
			if key == nil && s.Measured {
				p.warnf("shard %d is large but is not split: no key divides its data", s.ID)
			}
		}
		switch {
		case reason == "" || key == nil || source != nil:
		case len(p.shards) >= shardmap.MaxShards:
			p.warnf("no shard is split, because the cluster has the maximum of %d", shardmap.MaxShards)
		default:
			step, source = Step{Action: Split, Key: key, Reason: reason}, s
		}
	}
	return step, source
}

// overloaded returns why a split of a shard's load adds capacity, or "" if it does not.
func (p *planning) overloaded(s *placed) string {
	if !s.Measured {
		return ""
	}
	var total, busy float64
	loaded := 0
	for _, other := range p.shards {
		total += other.Load
		loaded += rank(other.Load*hysteresis >= p.SplitLoad)
		if slices.Contains(other.StoringNodes, s.Leader) {
			busy += other.Busy
		}
	}
	if cores := p.Node(s.Leader).Cores; s.Busy >= BusyLimit && float64(cores) >= coresPerShard*(busy+1) {
		return fmt.Sprintf("the shard is applying commands %.0f%% of the time, and %s has %d cores", 100*s.Busy, p.Name(s.Leader), cores)
	}
	if p.Factor == 0 || len(p.usable) <= p.Factor || s.Load < p.SplitLoad {
		return ""
	}
	// Each node should lead about one shard.
	slots := 0
	for _, set := range p.Copysets {
		slots += max(len(set), p.Node(set[0]).Cores/coresPerShard)
	}
	if fair := total / float64(slots); s.Load > maxShare*fair || loaded < slots && s.Load > fair {
		return fmt.Sprintf("the shard takes %.0f of %.0f writes/s, and %d nodes can share them", s.Load, total, len(p.usable))
	}
	return ""
}

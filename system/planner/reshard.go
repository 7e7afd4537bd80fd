package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

const (
	// BusyLimit is the fraction of its time above which a shard's apply loop limits it.
	BusyLimit = 0.7
	// coresPerShard is how many cores one busy shard can use, together with its requests.
	coresPerShard = 3
)

// reshard plans at most one split or merge, and only if no replica has to move.
func (p *planning) reshard(next *merger) {
	if !p.Auto {
		return
	}
	step, source := p.split()
	if source == nil && next != nil && slices.Equal(next.left.StoringNodes, next.right.StoringNodes) {
		step, source = Step{Action: Merge, Key: next.right.Start, Wait: p.unhealthy(next.left.Shard), Reason: next.reason}, next.right
	}
	if source == nil || slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Shard == source.ID }) {
		return
	}
	moving := slices.ContainsFunc(p.shards, func(s *placed) bool { return s.Move.Running }) ||
		slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Wait == "" })
	step.Shard = source.ID
	step.Wait = cmp.Or(p.paused(), p.unsettled(), when(moving, "replicas are moving"), p.unhealthy(source.Shard), step.Wait,
		when(p.ReshardBackoff, "a split or merge failed recently"),
		when(p.measuring(), "the load of a shard is still being measured"))
	p.Steps = append(p.Steps, step)
}

// split returns the split of the most loaded shard that needs one and has a split key. It also notes the
// shards that no split can help.
func (p *planning) split() (step Step, source *placed) {
	for _, s := range slices.SortedStableFunc(slices.Values(p.shards), func(a, b *placed) int { return cmp.Compare(b.Load, a.Load) }) {
		if s.Hot != nil && (s.Load >= p.SplitLoad || s.Busy >= BusyLimit) {
			p.Hot = append(p.Hot, s.ID)
		}
		key, reason := p.overloaded(s)
		large := s.Bytes > p.SplitBytes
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

// awaitsCopyset reports whether dead members cost the cluster a copyset, and the shards suffice for all copysets. A split
// for load would then have to be undone once these members return or are replaced.
func (p *planning) awaitsCopyset() bool {
	var eligible int
	for _, n := range p.Nodes {
		eligible += rank(n.Eligible)
	}
	full := eligible / max(p.Factor, 1)
	return full > len(p.Copysets) && len(p.shards) >= full
}

// overloaded returns why a split of a shard's load adds capacity, or "" if it does not. The key is nil if none is known
// that helps.
func (p *planning) overloaded(s *placed) (key []byte, reason string) {
	if !s.Measured {
		return nil, ""
	}
	if s.Load >= p.SplitLoad && (s.oversized || p.uneven()) && p.straddles(s) && !p.awaitsCopyset() {
		key = p.bestCut(s)
		reason = fmt.Sprintf("the shard takes %.0f of %.0f writes/s, and %d groups of nodes can share them", s.Load, p.load, len(p.Copysets))
	}
	var busy float64
	for _, other := range p.shards {
		if slices.Contains(other.StoringNodes, s.Leader) {
			busy += other.Busy
		}
	}
	if cores := p.Node(s.Leader).Cores; key == nil && s.Busy >= BusyLimit && float64(cores) >= coresPerShard*(busy+1) {
		return s.LoadKey, fmt.Sprintf("the shard is applying commands %.0f%% of the time, and %s has %d cores", 100*s.Busy, p.Name(s.Leader), cores)
	}
	return key, reason
}

package planner

import (
	"cmp"
	"fmt"
	"slices"
)

// The ratios of the split thresholds to the merge thresholds.
const (
	idleHysteresis    = 4
	surplusHysteresis = 2
)

// merger is a pair of neighbors that should become one shard.
type merger struct {
	left, right *placed
	reason      string
}

// mergeable returns the neighbors to merge next, or nil. It prefers a pair that shares a copyset and more nodes, so the
// choice stays the same while one is moved to the other.
func (p *planning) mergeable() *merger {
	// A stall looks like idleness.
	if !p.Auto || slices.ContainsFunc(p.Nodes, func(n Node) bool { return !n.Up }) {
		return nil
	}
	var pairs []*merger
	for i := 1; i < len(p.shards); i++ {
		a, b := p.shards[i-1], p.shards[i]
		// A shard first finishes its way to a copyset, because it may not turn back.
		diverted := a.copyset != b.copyset && (a.travels() || b.travels())
		if !b.AutoSplit || !a.Observed || !b.Observed || a.pinned() || b.pinned() || diverted {
			continue
		}
		if reason := cmp.Or(p.idle(a, b), p.surplus(a, b)); reason != "" {
			pairs = append(pairs, &merger{a, b, reason})
		}
	}
	if len(pairs) == 0 {
		return nil
	}
	return slices.MinFunc(pairs, func(a, b *merger) int {
		return cmp.Or(cmp.Compare(rank(a.left.copyset != a.right.copyset), rank(b.left.copyset != b.right.copyset)),
			cmp.Compare(overlap(b.left.after(), b.right.after()), overlap(a.left.after(), a.right.after())))
	})
}

// travels reports whether a shard has yet to reach its target.
func (s *placed) travels() bool { return s.Move.Running || !slices.Equal(s.StoringNodes, s.target) }

// idle returns why two neighbors are too small and quiet to be separate shards, or "".
func (p *planning) idle(a, b *placed) string {
	if (a.Peak+b.Peak)*idleHysteresis >= p.SplitLoad || !p.fitOneShard(a, b, idleHysteresis) {
		return ""
	}
	return fmt.Sprintf("shards %d and %d are small, and peaked at %.0f writes/s together", a.ID, b.ID, a.Peak+b.Peak)
}

// surplus returns why the border between two neighbors spreads no load, or "". It marks those that are too
// loaded for one copyset.
func (p *planning) surplus(a, b *placed) string {
	groups := max(len(p.Copysets), 1)
	needed := b.Needed || slices.Contains(p.Needed, b.ID)
	if len(p.shards) <= groups || needed || !p.fitOneShard(a, b, surplusHysteresis) {
		return ""
	}
	if a.Load+b.Load > maxLoad*p.fair() {
		a.oversized, b.oversized = true, true
		return ""
	}
	return fmt.Sprintf("one group of nodes can carry shards %d and %d, and one shard takes less CPU than two", a.ID, b.ID)
}

// fitOneShard reports whether two shards together stay below a fraction of the limits on size and on applying commands.
func (p *planning) fitOneShard(a, b *placed, hysteresis int64) bool {
	return (a.Bytes+b.Bytes)*hysteresis < p.SplitBytes && (a.PeakBusy+b.PeakBusy)*float64(hysteresis) < BusyLimit
}

// colocate sends one source of a merge to the nodes of the other. m may be nil.
func (p *planning) colocate(m *merger) {
	if m == nil {
		return
	}
	m.left.merging, m.right.merging = true, true
	if slices.Equal(m.left.target, m.right.target) {
		return
	}
	// The shard that is on its way goes on. Otherwise the one moves that adds less load to the other's nodes.
	moves, stays := m.right, m.left
	if cmp.Or(cmp.Compare(rank(moves.travels()), rank(stays.travels())), cmp.Compare(stays.Load, moves.Load)) < 0 {
		moves, stays = stays, moves
	}
	moves.copyset, moves.reason = stays.copyset, fmt.Sprintf("the shard will be merged with shard %d", stays.ID)
	p.retarget(moves, stays.target)
}

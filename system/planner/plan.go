package planner

import (
	"fmt"
	"slices"
)

// Action is the type of a step.
type Action uint8

// The actions of steps.
const (
	// MoveReplica moves, adds or drops one replica.
	MoveReplica Action = iota + 1
	// CancelMove undoes the shard's running move.
	CancelMove
	// Split splits the shard at Key.
	Split
	// Merge merges the shard, which starts at Key, with the one before it.
	Merge
)

// Step is one change of the placement.
type Step struct {
	Action Action
	Shard  uint64
	// From is 0 if a move adds a replica, and To if it drops one.
	From, To uint64
	Key      []byte
	Reason   string
	// Wait is empty if the step may be taken now, and otherwise says what it waits for.
	Wait string
}

// Plan is the planner's output. It has at most one step per shard.
type Plan struct {
	Steps []Step
	// Warnings describe the problems that no step solves.
	Warnings []string
	// Advice says why some nodes add no capacity, and which change helps.
	Advice []string
	// Needed are the IDs of the shards whose first key divides the load between two copysets.
	Needed []uint64
	// Hot are the IDs of the loaded shards that no split can help, because of Shard.Hot.
	Hot []uint64
	// Copysets are the disjoint groups of nodes that hold the same shards. They are nil without a factor.
	Copysets [][]uint64
}

// maxIncoming bounds the replicas that one node receives at a time.
const maxIncoming = 2

// planning is the state of one call of Make.
type planning struct {
	*Cluster
	Plan

	// usable are the nodes that belong in a copyset.
	usable []uint64
	// shards are parallel to Cluster.Shards.
	shards []*placed
	// weight is the total weight of the replicas that each node is to hold.
	weight map[uint64]float64
	// load is the total of writes per second.
	load float64
	// incoming counts each node's running and planned new replicas.
	incoming map[uint64]int
}

// placed is a shard with its destination.
type placed struct {
	*Shard

	weight float64
	// offset is the load of the shards before it.
	offset float64
	// copyset is the index of its copyset, and target the nodes that are to hold it.
	copyset int
	target  []uint64
	// reason is why target was changed for balance or for a merge.
	reason string
	// merging says that the shard is a source of the next merge.
	merging bool
	// oversized says that only its load keeps the shard from a merge, so a split must first take off a part.
	oversized bool
}

// Make returns the next steps. Repairs come first, then alignment with the copysets, then balance, and splits
// and merges last. Running moves count as done.
func Make(c *Cluster) Plan {
	p := &planning{Cluster: c, weight: make(map[uint64]float64), incoming: make(map[uint64]int)}
	for _, n := range c.Nodes {
		if n.usable() {
			p.usable = append(p.usable, n.ID)
		}
	}
	p.warnOfLostQuorums()
	p.weigh()
	p.cancelStuck()
	placing := c.Factor != 0 && len(p.usable) > 0
	if placing {
		p.chooseCopysets()
		p.chooseTargets()
		p.keepBorders()
	}
	next := p.mergeable()
	if placing {
		p.colocate(next)
		p.turnBack()
		p.balance()
		p.moveReplicas()
	}
	p.reshard(next)
	p.advise()
	return p.Plan
}

// warnOfLostQuorums names the shards that have too few replicas on nodes that are up to elect a leader.
func (p *planning) warnOfLostQuorums() {
	for i := range p.Shards {
		s := &p.Shards[i]
		down := slices.DeleteFunc(slices.Clone(s.StoringNodes), func(n uint64) bool { return p.Node(n).Up })
		if s.Leader == 0 && 2*len(down) >= len(s.StoringNodes) {
			p.warnf("shard %d is unavailable: it has no quorum without %s; start these nodes, or see latchkey recover --help if they are lost",
				s.ID, p.names(down))
		}
	}
}

// weigh gives each shard a weight: the sum of its shares of the load, the data and the number of shards. Load
// and data that are small against the split thresholds count for little, so that noise moves nothing.
func (p *planning) weigh() {
	var bytes float64
	for i := range p.Shards {
		s := &p.Shards[i]
		p.shards = append(p.shards, &placed{Shard: s, offset: p.load})
		p.load += s.Load
		bytes += float64(s.Bytes)
	}
	load, bytes := max(p.load, p.SplitLoad, 1), max(bytes, float64(p.SplitBytes), 1)
	for _, s := range p.shards {
		s.weight = 2*s.Load/load + float64(s.Bytes)/bytes + 1/float64(len(p.Shards))
	}
}

// measuring reports whether the load of a shard that serves is not known yet.
func (p *planning) measuring() bool {
	return slices.ContainsFunc(p.shards, func(s *placed) bool { return !s.Measured && s.Leader != 0 })
}

func (p *planning) cancelStuck() {
	for _, s := range p.shards {
		m := s.Move
		if !m.Running || !m.Cancellable {
			continue
		}
		step := Step{Action: CancelMove, Shard: s.ID, From: m.From, To: m.To}
		switch {
		case p.Node(m.To).Dead:
			step.Reason = p.Name(m.To) + " is dead"
		case m.Stalled:
			step.Reason = "the move makes no progress"
		default:
			p.incoming[m.To]++
			continue
		}
		p.Steps = append(p.Steps, step)
	}
}

// unsettled returns what every step but a repair has to wait for, or "".
func (p *planning) unsettled() string {
	if down := without(p.usable, p.up()); len(down) > 0 {
		return p.names(down) + " is down, but not yet considered dead"
	}
	switch {
	case !p.Settled:
		return "the members or the placement changed recently"
	case p.Resharding:
		return "a split or merge is running"
	}
	return ""
}

// unhealthy returns why a shard is in no condition for an optional step, or "".
func (p *planning) unhealthy(s *Shard) string {
	if s.Leader == 0 {
		return fmt.Sprintf("shard %d has no leader", s.ID)
	}
	if behind := without(s.StoringNodes, s.Healthy); len(behind) > 0 {
		return fmt.Sprintf("the replicas of shard %d on %s are down or behind", s.ID, p.names(behind))
	}
	return ""
}

// paused returns the reason to wait if the placement is paused, or "".
func (p *planning) paused() string { return when(p.Paused, "placement is paused") }

func when(condition bool, text string) string {
	if condition {
		return text
	}
	return ""
}

func (p *planning) warnf(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.Warnings, text) {
		p.Warnings = append(p.Warnings, text)
	}
}

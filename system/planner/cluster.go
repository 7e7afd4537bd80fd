// Package planner decides where replicas belong and when shards are split or merged. It is a pure function
// from a description of the cluster to steps with reasons: it reads no clock and changes nothing. See
// docs/design/placement.md.
//
// This package is not a public API.
package planner

import (
	"slices"
	"strconv"
	"time"
)

// Cluster is the planner's input.
type Cluster struct {
	// Factor is the replication factor, or 0 if every node holds every shard.
	Factor int
	// SystemVoters caps the voters of the system shard, unless it is 0.
	SystemVoters int
	// Paused makes every step wait, except for cancellations.
	Paused bool
	// Auto allows splits and merges. SplitLoad is in writes per second, and SplitBytes in bytes of current data.
	Auto       bool
	SplitLoad  float64
	SplitBytes int64
	// RecentFor is how long a move stays Recent. Only the advice uses it.
	RecentFor time.Duration

	// Nodes are ordered by ID, and Shards by key.
	Nodes  []Node
	Shards []Shard
	// Previous are the copysets of the previous plan, or nil. They are kept until the shards have reached them.
	Previous [][]uint64
	// Settled says that the members and the operator's changes have been stable for a while.
	Settled bool
	// Resharding says that a split or merge is running, and ReshardBackoff that one has failed recently.
	Resharding, ReshardBackoff bool
}

// Node is a member of the cluster.
type Node struct {
	ID uint64
	// Name is empty if the node has never started. A node without a Zone is a failure domain of its own.
	Name, Zone string
	Cores      int
	// Eligible says that the node has started, votes, and is neither Draining nor Leaving.
	Eligible, Draining, Leaving bool
	// Up says that the node reports. Dead says that it has been silent for so long that it is replaced.
	Up, Dead bool
	// Short says that the node has too little disk space for a new replica.
	Short bool
}

// usable reports whether the node belongs in a copyset.
func (n *Node) usable() bool { return n.Eligible && !n.Dead }

// gone returns why the node must lose its replicas, or "".
func (n *Node) gone() string {
	switch {
	case n.Leaving:
		return "is being removed"
	case n.Dead:
		return "is dead"
	case n.Draining:
		return "is draining"
	}
	return ""
}

// Shard is an active data shard.
type Shard struct {
	ID uint64
	// Start is its first key. AutoSplit says that an automatic split made this border.
	Start     []byte
	AutoSplit bool
	// StoringNodes are the nodes with a replica that votes and stays, and Learners the learner nodes with a replica.
	StoringNodes, Learners []uint64
	// Leader is 0 if no leader reports. Healthy are those of StoringNodes that lead or follow without
	// delay.
	Leader  uint64
	Healthy []uint64
	Move    Move

	// Load is the average of writes per second, and Busy that of the fraction of time spent applying them.
	// Measured says that they cover a whole window.
	Load, Busy float64
	Measured   bool
	// Peak and PeakBusy are the highest Load and Busy of the merge period. Observed says that the shard has served
	// throughout it, and Needed that a plan of that period had it in Plan.Needed.
	Peak, PeakBusy   float64
	Observed, Needed bool
	// Bytes is the size of the current keys and leases, without history.
	Bytes int64
	// LoadKey divides the shard's load and SizeKey its data. Each is nil if no key does.
	LoadKey, SizeKey []byte
	// Cuts divide the load in other ratios than LoadKey. They may be missing.
	Cuts []Cut
	// UnnamedGrants is the share of the requests that grant a lease without naming its lock.
	UnnamedGrants float64
	// Hot is a lock or key that takes most of the load. Otherwise Obstacle may say why there is no LoadKey.
	Hot       []byte
	HotIsLock bool
	Obstacle  string
}

// Cut is a possible split key.
type Cut struct {
	Key []byte
	// Share is the fraction of the shard's load that lies before Key.
	Share float64
}

// Move is a shard's latest move.
type Move struct {
	// From is 0 if the move adds a replica, and To if it drops one.
	From, To uint64
	// Running says that the move has not ended, and Cancellable that the old replica is not leaving yet.
	Running, Cancellable, Cancelled bool
	// Manual says that an operator asked for the move.
	Manual bool
	// Recent bars the reversal of the move.
	Recent bool
	// Stalled says that a running move makes no progress, and Backoff that a cancelled one must not be retried yet.
	Stalled, Backoff bool
}

// pinned reports whether only a repair may change the shard's replicas, because an operator has moved one.
func (s *Shard) pinned() bool {
	return s.Move.Manual && !s.Move.Cancelled && (s.Move.Recent || s.Move.Running)
}

// after returns the nodes that store the shard once its running move has ended.
func (s *Shard) after() []uint64 {
	if m := s.Move; m.Running && !m.Cancelled {
		return replaced(s.StoringNodes, m.From, m.To)
	}
	return s.StoringNodes
}

// replaced returns a sorted copy of nodes without from and with to. Either may be 0.
func replaced(nodes []uint64, from, to uint64) []uint64 {
	next := slices.DeleteFunc(slices.Clone(nodes), func(n uint64) bool { return n == from || n == to })
	if to != 0 {
		next = append(next, to)
	}
	slices.Sort(next)
	return next
}

// without returns the elements of a that are not in b.
func without(a, b []uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(a), func(n uint64) bool { return slices.Contains(b, n) })
}

func overlap(a, b []uint64) (count int) {
	for _, n := range a {
		if slices.Contains(b, n) {
			count++
		}
	}
	return count
}

// Node returns a member. For an unknown ID it returns a node that is down.
func (c *Cluster) Node(id uint64) *Node {
	if i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.ID == id }); i >= 0 {
		return &c.Nodes[i]
	}
	return &Node{ID: id}
}

// Name returns a node's name, or its hexadecimal ID if it has none.
func (c *Cluster) Name(id uint64) string {
	if name := c.Node(id).Name; name != "" {
		return name
	}
	return strconv.FormatUint(id, 16)
}

// UnderReplicated reports whether a shard has fewer voters on nodes that are up than it should have.
func (c *Cluster) UnderReplicated(s *Shard) bool {
	want := c.Factor
	if want == 0 {
		want = len(s.StoringNodes)
	}
	return len(slices.DeleteFunc(slices.Clone(s.StoringNodes), func(n uint64) bool { return !c.Node(n).Up })) < want
}

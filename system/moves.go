package system

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// A shard has one move at a time. Its leader takes the steps in the Raft group and reports them:
//
//	MoveReplica  the new replica is Joining
//	AdvanceMove  it has caught up; the old replica is Leaving
//	AdvanceMove  the group has committed the removal; the old replica leaves the record
//
// CancelMove makes the joining replica the leaving one. A replica never stops leaving and its ID is never
// reused, so a leader that acts on a stale record does no harm.

// MoveRecord is a shard's latest move. The zero value stands for none.
type MoveRecord struct {
	// From and To are nodes. From is 0 if the move only adds a replica, and To if it only drops one.
	From uint64 `json:"from,omitempty"`
	To   uint64 `json:"to,omitempty"`
	// Automatic says that the placement driver asked for the move.
	Automatic bool `json:"automatic,omitempty"`
	// Running is true until the move has finished, or has been undone after it was Cancelled.
	Running   bool `json:"running,omitempty"`
	Cancelled bool `json:"cancelled,omitempty"`
}

// StoringNodes returns the nodes whose replica of a shard votes and stays, in rising order. While no factor is
// set, that includes a new member whose replicas are still catching up. During a move it includes the new
// replica once the old one is leaving, which may be one request timeout before its promotion.
func (s *State) StoringNodes(shardID uint64) (nodes []uint64) {
	h := s.Shard(shardID)
	for id, node := range h.Replicas {
		if id != h.Joining && s.MayVote(shardID, node) && !s.Leaves(shardID, id) {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// MayVote reports whether a node's role allows it a vote in a shard.
func (s *State) MayVote(shardID, node uint64) bool {
	n := s.Nodes[node]
	return !n.Learner && (!n.Standby || shardID != shardmap.SystemShard)
}

// VotersOf returns the nodes that store a shard and may lead it: those among StoringNodes that have
// started and are not leaving.
func (s *State) VotersOf(shardID uint64) []uint64 {
	return slices.DeleteFunc(s.StoringNodes(shardID), func(node uint64) bool { return s.Nodes[node].Leaving || s.Nodes[node].DataDirID == "" })
}

// Leaves reports whether a replica is to be removed from its group. With a factor, the data replicas of a
// leaving node stay until moves have replaced them.
func (s *State) Leaves(shardID, replicaID uint64) bool {
	h := s.Shard(shardID)
	node, ok := h.Replicas[replicaID]
	return ok && (replicaID == h.Leaving || s.Nodes[node].Leaving && (s.Placement.Factor == 0 || shardID == shardmap.SystemShard))
}

// Dropped reports whether a data shard's group has removed a replica. That is final.
func (s *State) Dropped(shardID, replicaID uint64) bool {
	if gone, retired := s.Retired[shardID]; retired {
		return gone.Replicas[replicaID] == 0
	}
	h := s.Shards[shardID]
	return replicaID < h.NextReplica && h.Replicas[replicaID] == 0
}

// MoveReplica records a move of a shard's replica between two nodes. If from is 0 it adds a replica, and
// if to is 0 it drops one. version is the ShardRecord.Version that the move was planned from. The shard's
// leader carries the move out; it has ended when Move.Running is false.
func (c *Cluster) MoveReplica(ctx context.Context, shardID, version, from, to uint64) error {
	return c.changePlacement(ctx, placementCommand{
		Op: opMove, Shard: shardID, Version: version, Move: MoveRecord{From: from, To: to},
	})
}

// AutoMove is MoveReplica for the placement driver, which leaves a shard alone for a while after any other move.
func (c *Cluster) AutoMove(ctx context.Context, shardID, version, from, to uint64) error {
	return c.changePlacement(ctx, placementCommand{
		Op: opMove, Shard: shardID, Version: version, Move: MoveRecord{From: from, To: to, Automatic: true},
	})
}

// CancelMove undoes a shard's move, unless the old replica is already leaving.
func (c *Cluster) CancelMove(ctx context.Context, shardID, version uint64) error {
	return c.changePlacement(ctx, placementCommand{Op: opCancel, Shard: shardID, Version: version})
}

// AdvanceMove is for a shard's leader. It reports that the group has done what this version of the record
// asks: it has removed the leaving replica, or if there is none, it no longer needs the old replica.
func (c *Cluster) AdvanceMove(ctx context.Context, shardID, version uint64) error {
	return c.changePlacement(ctx, placementCommand{Op: opAdvance, Shard: shardID, Version: version})
}

// CheckMove returns the error with which MoveReplica would be rejected in this state, or nil.
func (s *State) CheckMove(shardID, from, to uint64) error {
	h, storing := s.Shards[shardID], s.StoringNodes(shardID)
	switch {
	case !s.Active(shardID):
		return fmt.Errorf("%w: %d", ErrNoShard, shardID)
	case s.Placement.Factor == 0:
		return ErrNoFactor
	case h.Move.Running:
		return fmt.Errorf("%w: retry when the move of shard %d has finished", ErrMoving, shardID)
	case from == 0 && to == 0:
		return fmt.Errorf("%w: it names no node", ErrBadMove)
	case from != 0 && h.replicaOn(from) == 0:
		return fmt.Errorf("%w: %s has no replica of shard %d", ErrBadMove, s.nodeName(from), shardID)
	case to != 0:
		return s.checkTarget(h, to)
	case slices.Contains(storing, from) && len(storing) <= s.Placement.Factor:
		return fmt.Errorf("%w: shard %d would have %d replicas, and the replication factor is %d; name a node to move the replica to",
			ErrBadMove, shardID, len(storing)-1, s.Placement.Factor)
	}
	return nil
}

// checkTarget returns why a node cannot receive a replica of a shard.
func (s *State) checkTarget(h ShardRecord, node uint64) error {
	var why string
	switch n, known := s.Nodes[node]; {
	case !known:
		why = "is not a member"
	case h.replicaOn(node) != 0:
		why = fmt.Sprintf("already has a replica of shard %d", h.ID)
	case n.Leaving:
		why = "is being removed"
	case n.Draining:
		why = "is draining"
	case n.Learner:
		why = "is a learner; promote it first"
	case n.DataDirID == "":
		why = "has never started"
	default:
		return nil
	}
	return fmt.Errorf("%w: %s %s", ErrBadMove, s.nodeName(node), why)
}

// move applies a step of a move, or returns why not.
func (r *run) move(p placementCommand) error {
	now := r.current()
	h := now.Shards[p.Shard]
	switch {
	case !now.Active(p.Shard):
		return fmt.Errorf("%w: %d", ErrNoShard, p.Shard)
	case p.Version != h.Version:
		return ErrStale
	case p.Op == opMove:
		if err := now.CheckMove(h.ID, p.Move.From, p.Move.To); err != nil {
			return err
		}
		if slices.Contains(now.Reshard.Sources, h.ID) {
			r.abortReshard(fmt.Sprintf("a replica of shard %d is moving", h.ID))
		}
		h.Move = MoveRecord{From: p.Move.From, To: p.Move.To, Automatic: p.Move.Automatic, Running: true}
		if h.Move.To != 0 {
			h.Joining = h.NextReplica
			h = h.with(h.Move.To)
		}
	case !h.Move.Running:
		return fmt.Errorf("%w: shard %d is not moving", ErrBadMove, h.ID)
	case p.Op == opAdvance:
		h = now.advanced(h)
	case h.Leaving != 0:
		return fmt.Errorf("%w: a replica of shard %d is already being removed, which cannot be cancelled", ErrBadMove, h.ID)
	default:
		h = h.cancelled()
	}
	r.setShard(h)
	return nil
}

// advanced returns a shard's record after the next step of its move.
func (s *State) advanced(h ShardRecord) ShardRecord {
	if h.Leaving == 0 {
		h.Joining, h.Leaving = 0, h.replicaOn(h.Move.From)
		h.Move.Running = h.Leaving != 0
		return h
	}
	h = h.without(h.Leaving)
	if s.Placement.Factor == 0 {
		return s.everywhere(h)
	}
	return h
}

// cancelled returns the record after its move, which has no leaving replica yet, is cancelled.
func (h ShardRecord) cancelled() ShardRecord {
	h.Joining, h.Leaving = 0, h.Joining
	h.Move.Running, h.Move.Cancelled = h.Leaving != 0, true
	return h
}

// with returns the record with a new replica on a node.
func (h ShardRecord) with(node uint64) ShardRecord {
	h.Replicas = maps.Clone(h.Replicas)
	h.Replicas[h.NextReplica] = node
	h.NextReplica++
	return h
}

// without returns the record without a replica. If that was the leaving one, the move has ended.
func (h ShardRecord) without(replicaID uint64) ShardRecord {
	h.Replicas = maps.Clone(h.Replicas)
	delete(h.Replicas, replicaID)
	if replicaID == h.Leaving {
		h.Leaving, h.Move.Running = 0, false
	}
	return h
}

// everywhere returns a shard's record with a replica on every member that has joined. A move keeps both of
// its replicas. A replica that is already leaving is removed first, and its node then gets a new one.
func (s *State) everywhere(h ShardRecord) ShardRecord {
	if h.Move.Running && h.Leaving == 0 {
		h.Joining, h.Move.Running, h.Move.Cancelled = 0, false, true
	}
	for _, n := range s.SortedNodes() {
		if !n.Leaving && s.System.replicaOn(n.ID) != 0 && h.replicaOn(n.ID) == 0 {
			h = h.with(n.ID)
		}
	}
	return h
}

// cancelMovesTo cancels the moves whose new replica on a node does not vote yet.
func (r *run) cancelMovesTo(node uint64) {
	for _, id := range slices.Sorted(maps.Keys(r.current().Shards)) {
		if h := r.current().Shards[id]; h.Joining != 0 && h.Move.To == node {
			r.setShard(h.cancelled())
		}
	}
}

// setShard stores a data shard's record under its next version.
func (r *run) setShard(h ShardRecord) {
	h.Version++
	r.change().Shards[h.ID] = h
	r.out.set(shardKey(h.ID), h)
}

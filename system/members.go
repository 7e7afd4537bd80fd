package system

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// memberOp is the type of a memberCommand. The numbers are stored in the log and must never change.
type memberOp uint8

const (
	// opAdd adds a member whose node has not started yet. It becomes a voter later, unless it is a
	// learner.
	opAdd memberOp = 1
	// opJoin binds a member to the data directory that its node is started with, and gives it replicas.
	opJoin memberOp = 2
	// opPromote makes a learner a voter.
	opPromote memberOp = 3
	// opUpdate changes a member's peer URLs.
	opUpdate memberOp = 4
	// opRemove starts the removal of a member. A member without replicas is removed at once.
	opRemove memberOp = 5
	// opGone completes the removal of a member that has no replicas left.
	opGone memberOp = 6
)

// memberCommand changes the membership. Its result is "", or the text of the error that rejected
// it.
type memberCommand struct {
	Op memberOp `json:"op"`
	// ID identifies the member. opJoin finds the member by its peer URLs instead.
	ID       uint64   `json:"id,omitempty"`
	PeerURLs []string `json:"peer_urls,omitempty"`
	Learner  bool     `json:"learner,omitempty"`
	// DataDirID is the joining node's data directory ID, and Version the highest cluster version that
	// its binary supports.
	DataDirID string `json:"instance,omitempty"`
	Version   uint32 `json:"version,omitempty"`
	// Validated is the ClusterRecord.Members that the change was validated against. The change is
	// rejected if that has changed since. With 0, only the checks at apply time count.
	Validated uint64 `json:"judged,omitempty"`
}

// The reasons for rejecting a membership change. Most come from applying it. ErrNotStarted,
// ErrUnhealthy, ErrCannotDrain and ErrLearnerBehind come from the validation that precedes the
// proposal.
var (
	// ErrMemberExists is returned for the ID of a current or former member. IDs are never reused.
	ErrMemberExists = errors.New("system: member exists")
	// ErrPeerURLExists is returned for a peer URL that is another member's.
	ErrPeerURLExists = errors.New("system: peer URL is another member's")
	// ErrTooManyLearners is returned if the cluster already has a learner.
	ErrTooManyLearners = errors.New("system: too many learners")
	// ErrNotLearner is returned for the promotion of a member that is not a learner.
	ErrNotLearner = errors.New("member is no learner")
	// ErrFirstMember is returned if a node tries to join as an initial member that has not started
	// yet.
	ErrFirstMember = errors.New("it is one of the cluster's first members: start it with --initial-cluster-state=new")
	// ErrMembersChanged is returned if the membership has changed since the change was validated. The
	// caller must validate it again.
	ErrMembersChanged = errors.New("system: the members have changed")
	// ErrNotStarted is returned if too few members have started for the change.
	ErrNotStarted = errors.New("too few members have started")
	// ErrUnhealthy is returned if too few members are reachable and up to date for the change.
	ErrUnhealthy = errors.New("system: too few members are there")
	// ErrCannotDrain is returned for the removal of a member whose data replicas cannot be moved away now.
	ErrCannotDrain = errors.New("cannot move the member's replicas")
	// ErrLeaving is returned for a change that must wait for the end of another member's removal.
	ErrLeaving = errors.New("system: a removal is unfinished")
	// ErrRemoved is returned for a node whose member was removed.
	ErrRemoved = errors.New("system: the member has been removed")
	// ErrLearnerBehind is returned for a learner that has not caught up.
	ErrLearnerBehind = errors.New("system: learner has not caught up")
	// ErrOldProgram is returned for a joining node whose binary does not support the cluster version.
	ErrOldProgram = errors.New("the node's program is older than what the cluster's nodes have agreed on: start a newer one")
)

// memberReasons are the errors that a memberCommand can return. Nodes of different versions
// compare their texts, so the texts must not change.
var memberReasons = []error{
	ErrMemberExists, ErrPeerURLExists, ErrTooManyLearners, ErrNotLearner, ErrMembersChanged, ErrOldProgram, ErrNotMember, ErrOtherDataDir,
	ErrFirstMember, ErrTooFewNodes,
}

// maxLearners is the same limit as in etcd.
const maxLearners = 1

// members applies a memberCommand.
func (r *run) members(payload []byte) (string, error) {
	var p memberCommand
	if err := decode(payload, &p); err != nil {
		return "", fmt.Errorf("decode change of members: %w", err)
	}
	return r.changeMember(p)
}

// membersChanged is why a change of the members aborts a reshard.
const membersChanged = "the cluster's members changed"

func (r *run) changeMember(p memberCommand) (reason string, err error) {
	now := r.current()
	if p.Validated != 0 && p.Validated != now.Cluster.Members {
		return ErrMembersChanged.Error(), nil
	}
	n, known := now.Nodes[p.ID]
	if p.Op == opJoin {
		n, known = now.memberAt(p.PeerURLs)
	}
	if reason := now.refuses(p, n, known); reason != nil {
		return reason.Error(), nil //nolint:nilerr // a result, not a failure
	}
	if now.Placement.Factor == 0 || p.Op != opUpdate && now.holdsSource(n.ID) {
		r.abortReshard(membersChanged)
	}
	s := r.change()
	s.Cluster.Members++
	switch p.Op {
	case opAdd:
		n = NodeRecord{ID: p.ID, PeerURLs: p.PeerURLs, Learner: p.Learner, Standby: s.Placement.SystemVoters != 0}
	case opJoin:
		n.DataDirID, n.Version = p.DataDirID, p.Version
		r.addReplicas(s, n.ID)
	case opPromote:
		n.Learner = false
	case opUpdate:
		n.PeerURLs = p.PeerURLs
	case opRemove:
		n.Leaving = true
		r.cancelMovesTo(n.ID)
	case opGone:
	}
	if p.Op == opGone || p.Op == opRemove && now.System.replicaOn(n.ID) == 0 {
		r.forget(s, n.ID)
	} else {
		s.Nodes[n.ID] = n
		r.out.set(nodeKey(n.ID), n)
	}
	r.out.set(clusterKey(), s.Cluster)
	return "", r.followAnnouncements(s)
}

// refuses returns the reason for rejecting a membership change, or nil. n is the affected member.
func (s *State) refuses(p memberCommand, n NodeRecord, known bool) error {
	_, removed := s.Removed[p.ID]
	switch {
	case p.Op == opAdd && (known || removed):
		return ErrMemberExists
	case p.Op == opAdd:
	case !known:
		return ErrNotMember
	case p.Op == opPromote && !n.Learner:
		return ErrNotLearner
	case p.Op == opJoin && n.DataDirID != "" && n.DataDirID != p.DataDirID:
		return ErrOtherDataDir
	case p.Op == opJoin && n.DataDirID == "" && s.System.replicaOn(n.ID) != 0:
		return ErrFirstMember
	case p.Op == opJoin && p.Version < s.Cluster.Version:
		return ErrOldProgram
	case p.Op == opRemove:
		return s.CheckWithout(n.ID)
	}
	if p.Op != opAdd && p.Op != opUpdate {
		return nil
	}
	learners := 0
	for _, other := range s.Nodes {
		if other.Learner {
			learners++
		}
		if other.ID != p.ID && slices.ContainsFunc(other.PeerURLs, func(u string) bool { return slices.Contains(p.PeerURLs, u) }) {
			return ErrPeerURLExists
		}
	}
	if p.Learner && learners >= maxLearners {
		return ErrTooManyLearners
	}
	return nil
}

// Admits checks a node and its data directory ID against the membership. It returns ErrRemoved if
// the member was removed, and ErrNotMember if it is unknown. It returns ErrOtherDataDir if the member
// is bound to another data directory: such a node may have cast votes that it no longer remembers.
func (s *State) Admits(node uint64, dataDirID string) error {
	_, removed := s.Removed[node]
	known, ok := s.Nodes[node]
	switch {
	case removed:
		return ErrRemoved
	case !ok:
		return ErrNotMember
	case known.DataDirID != "" && known.DataDirID != dataDirID:
		return ErrOtherDataDir
	}
	return nil
}

// memberAt returns the member with these peer URLs, which must be sorted as in etcd.
func (s *State) memberAt(urls []string) (NodeRecord, bool) {
	for _, n := range s.Nodes {
		if !n.Replaced && slices.Equal(n.PeerURLs, urls) {
			return n, true
		}
	}
	return NodeRecord{}, false
}

// addReplicas gives a node a replica of each shard, unless it has them. The replicas share one
// replica ID, which is never reused. With a replication factor it gets only a replica of the system
// shard.
func (r *run) addReplicas(s *State, node uint64) {
	if s.System.replicaOn(node) != 0 {
		return
	}
	id := s.System.NextReplica
	for _, h := range s.Shards {
		id = max(id, h.NextReplica)
	}
	add := func(h ShardRecord) ShardRecord {
		h.Replicas = maps.Clone(h.Replicas)
		h.Replicas[id], h.NextReplica = node, id+1
		return h
	}
	s.System = add(s.System)
	r.out.set(systemKey(), s.System)
	if s.Placement.Factor != 0 {
		return
	}
	for _, h := range s.Shards {
		s.Shards[h.ID] = add(h)
		r.out.set(shardKey(h.ID), s.Shards[h.ID])
	}
}

// forget removes a member permanently.
func (r *run) forget(s *State, node uint64) {
	drop := func(h ShardRecord) ShardRecord {
		if id := h.replicaOn(node); id != 0 {
			return h.without(id)
		}
		return h
	}
	s.System = drop(s.System)
	r.out.set(systemKey(), s.System)
	for _, h := range s.Shards {
		s.Shards[h.ID] = drop(h)
		r.out.set(shardKey(h.ID), s.Shards[h.ID])
	}
	delete(s.Nodes, node)
	r.out.delete(nodeKey(node))
	s.Removed = maps.Clone(s.Removed)
	s.Removed[node] = RemovedRecord{ID: node}
	r.out.set(removedKey(node), s.Removed[node])
}

// replicaOn returns the id of the shard's replica on a node, 0 for none.
func (h ShardRecord) replicaOn(node uint64) uint64 {
	for id, n := range h.Replicas {
		if n == node {
			return id
		}
	}
	return 0
}

// Shard returns the record of a data shard or of the system shard, or the zero value if the shard
// is unknown.
func (s *State) Shard(id uint64) ShardRecord {
	if id == shardmap.SystemShard {
		return s.System
	}
	if gone, retired := s.Retired[id]; retired {
		return ShardRecord{ID: id, Replicas: gone.Replicas}
	}
	return s.Shards[id]
}

// ReplicaOf returns the id of a shard's replica on a node, 0 for none.
func (s *State) ReplicaOf(shardID, node uint64) uint64 { return s.Shard(shardID).replicaOn(node) }

// Voters returns the members that vote, or will once their replicas have caught up, ordered by ID.
// It omits members that are leaving.
func (s *State) Voters() []NodeRecord {
	return slices.DeleteFunc(s.SortedNodes(), func(n NodeRecord) bool { return n.Learner || n.Leaving || n.DataDirID == "" })
}

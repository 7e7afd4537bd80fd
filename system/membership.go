package system

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"slices"
)

// ErrVersion is returned for a change of members while nodes are in the cluster that do not know such changes, or have not
// said that they do.
var ErrVersion = errors.New("cannot change membership: a node runs an older version or has never started; upgrade and start all nodes first")

// ChangesMembers reports whether all nodes know changes of the members.
func (s *State) ChangesMembers() bool { return s.allows(changesMembers) }

// Removes reports whether a member can be removed: all nodes know changes of the members, or it has never said what it speaks and
// all that have know them. A node that never starts would else keep the others from agreeing on a version, and so from removing it.
func (s *State) Removes(id uint64) bool { return s.allowsWithout(id, changesMembers) }

// allowsWithout is allows, except that a member that has never announced a version needs only the support of those that have.
func (s *State) allowsWithout(id uint64, version uint32) bool {
	silent := func(n NodeRecord) bool { return n.Version == 0 }
	n, known := s.Nodes[id]
	return s.allows(version) || known && silent(n) && s.lowest(silent) >= version
}

// AddMember takes a member in and returns its id, which is drawn: a member that is added again is another one. Like those of the
// other changes of members, its errors are the reasons of members.go. judged is the version of the members by which the
// caller judged that the change is safe.
func (c *Cluster) AddMember(ctx context.Context, peerURLs []string, learner bool, judged uint64) (id uint64, err error) {
	id = randomID()
	urls := slices.Sorted(slices.Values(peerURLs))
	return id, c.changeMembers(ctx, memberCommand{Op: opAdd, ID: id, PeerURLs: urls, Learner: learner, Judged: judged})
}

// JoinMember binds the member at some peer URLs to a node's data directory, and gives it replicas, unless both has
// been done. version is the newest cluster version that the node speaks.
func (c *Cluster) JoinMember(ctx context.Context, peerURLs []string, instance string, version uint32) error {
	urls := slices.Sorted(slices.Values(peerURLs))
	if n, ok := c.State().memberAt(urls); ok && n.Instance == instance && c.State().System.replicaOn(n.ID) != 0 {
		return nil
	}
	version = min(version, c.State().Cluster.Version) // the node may hold the version, so only its own announcement may raise it
	return c.changeMembers(ctx, memberCommand{Op: opJoin, PeerURLs: urls, Instance: instance, Version: version})
}

// PromoteMember makes a learner a member that votes.
func (c *Cluster) PromoteMember(ctx context.Context, id, judged uint64) error {
	return c.changeMembers(ctx, memberCommand{Op: opPromote, ID: id, Judged: judged})
}

// UpdateMember changes where a member is reached.
func (c *Cluster) UpdateMember(ctx context.Context, id uint64, peerURLs []string) error {
	return c.UpdateJudgedMember(ctx, id, peerURLs, 0)
}

// UpdateJudgedMember is UpdateMember for a caller that has validated the change against a version of the members.
func (c *Cluster) UpdateJudgedMember(ctx context.Context, id uint64, peerURLs []string, judged uint64) error {
	return c.changeMembers(ctx, memberCommand{Op: opUpdate, ID: id, PeerURLs: slices.Sorted(slices.Values(peerURLs)), Judged: judged})
}

// RemoveMember begins to remove a member. It is out when State().Removed has it.
func (c *Cluster) RemoveMember(ctx context.Context, id, judged uint64) error {
	return c.changeMembers(ctx, memberCommand{Op: opRemove, ID: id, Judged: judged})
}

// MemberGone says that a member that is being removed has no replicas any more.
func (c *Cluster) MemberGone(ctx context.Context, id uint64) error {
	return c.changeMembers(ctx, memberCommand{Op: opGone, ID: id})
}

// changeMembers puts a change of the members through the system shard.
func (c *Cluster) changeMembers(ctx context.Context, p memberCommand) error {
	if state := c.State(); !state.ChangesMembers() && (p.Op != opRemove || !state.Removes(p.ID)) {
		return ErrVersion
	}
	return c.sendMembers(ctx, kindMembers, p)
}

// sendMembers proposes a command whose result is one of memberReasons.
func (c *Cluster) sendMembers(ctx context.Context, k kind, command any) error {
	payload, err := encode(command)
	if err != nil {
		return err
	}
	result, err := c.send(ctx, k, payload)
	if err != nil {
		return err
	}
	return reasonOf(result, memberReasons)
}

// randomID draws a member ID, which is never 0.
func randomID() uint64 {
	var seed [8]byte
	_, _ = rand.Read(seed[:]) // never fails
	return max(binary.BigEndian.Uint64(seed[:]), 1)
}

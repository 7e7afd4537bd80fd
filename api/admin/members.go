package admin

import (
	"context"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/redact"
	"github.com/latchkey-db/latchkey/system"
)

// members implements latchkey.v1.Members.
type members struct {
	latchkeyv1.UnsafeMembersServer
	mounted
}

// ListMembers returns the members. Without a quorum it returns the node's own view, marked as stale.
func (m *members) ListMembers(ctx context.Context, _ *latchkeyv1.ListMembersRequest) (*latchkeyv1.MemberList, error) {
	return inspect(ctx, m.mounted, func(ctx context.Context) *latchkeyv1.MemberList {
		current := m.s.catchUp(ctx)
		list := m.list()
		list.Stale = !current
		return list
	})
}

// AllowMember ends the exclusion of a name.
func (m *members) AllowMember(ctx context.Context, r *latchkeyv1.MemberName) (*latchkeyv1.MemberList, error) {
	return m.setExcluded(ctx, "AllowMember", r.GetName(), false)
}

// ExcludeMember bars a name from automatic joining.
func (m *members) ExcludeMember(ctx context.Context, r *latchkeyv1.MemberName) (*latchkeyv1.MemberList, error) {
	return m.setExcluded(ctx, "ExcludeMember", r.GetName(), true)
}

func (m *members) setExcluded(ctx context.Context, action, name string, excluded bool) (*latchkeyv1.MemberList, error) {
	err := m.change(ctx, action, name, func() error {
		if name == "" || len(name) > system.MaxEntryName {
			return invalid("the name must have 1 to %d bytes", system.MaxEntryName)
		}
		return m.s.c.SetExcluded(ctx, name, excluded)
	})
	if err != nil {
		return nil, err
	}
	return m.list(), nil
}

func (m *members) list() *latchkeyv1.MemberList {
	state, self := m.s.c.Cluster.State(), m.s.c.Cluster.MemberID()
	replicas := make(map[uint64]int64)
	for _, h := range state.Shards {
		for _, node := range h.Replicas {
			replicas[node]++
		}
	}
	list := &latchkeyv1.MemberList{Excluded: state.Cluster.Excluded, ReplicationFactor: int64(state.Placement.Factor), Responder: self}
	for _, n := range state.SortedNodes() {
		list.Members = append(list.Members, &latchkeyv1.Member{
			Id: n.ID, Name: n.Name, PeerUrls: redact.Strip(n.PeerURLs), ClientUrls: redact.Strip(n.ClientURLs), Learner: n.Learner, Leaving: n.Leaving,
			Up: n.ID == self || m.s.c.Board.Up(n.ID), Replicas: replicas[n.ID],
		})
	}
	return list
}

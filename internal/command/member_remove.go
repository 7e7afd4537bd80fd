package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/hedge"
)

const (
	// removalPatience is how many command timeouts a removal is retried while the cluster rejects it or does not respond.
	removalPatience = 6
	// removalPause is the time between two attempts.
	removalPause = 500 * time.Millisecond
)

var (
	errNoQuorumToRemove = errors.New("the cluster has no quorum")
	errOthersUnhealthy  = errors.New("too few of the other members are up and caught up; see latchkey member list")
)

// removeAll removes members one at a time. Leaving and dead members go first, because they block the others.
func (m *memberAdmin) removeAll(ctx context.Context, list *memberList, targets []*latchkeyv1.Member) error {
	staying, endpoints := int64(0), m.addresses()
	for _, n := range list.GetMembers() {
		if !slices.Contains(targets, n) && !n.GetLeaving() && !n.GetLearner() {
			staying, endpoints = staying+1, append(endpoints, n.GetClientUrls()...)
		}
	}
	switch factor := list.GetReplicationFactor(); {
	case len(targets) == 0:
	case staying == 0:
		return errors.New("no voting member would remain, so nothing was removed")
	case staying < factor:
		return fmt.Errorf("the replication factor is %d, and %d would remain, so nothing was removed; add a node or lower the factor first", factor, staying)
	}
	rank := func(n *latchkeyv1.Member) int { return slices.Index([]bool{n.GetLeaving(), !n.GetUp(), true}, true) }
	slices.SortStableFunc(targets, func(a, b *latchkeyv1.Member) int { return rank(a) - rank(b) })
	if slices.ContainsFunc(targets, func(n *latchkeyv1.Member) bool { return n.GetId() == list.GetResponder() }) {
		m.redirect(endpoints...) // that endpoint is about to stop
	}
	for _, n := range targets {
		name := cmp.Or(n.GetName(), hexID(n))
		if err := m.remove(ctx, n.GetId(), name); err != nil {
			return fmt.Errorf("%s may still be a member, so do not stop it: %w", name, explainShardError(err))
		}
		say(m.out, "removed %s", name)
	}
	return nil
}

// remove returns when a member is gone. The request is idempotent, because IDs are never reused.
func (m *memberAdmin) remove(ctx context.Context, id uint64, name string) error {
	say(m.notes, "removing %s", name)
	for accepted, shown := time.Now(), ""; ; {
		err := m.requestRemoval(ctx, id)
		if err == nil || !mayPass(err) {
			return err
		}
		list, failed := m.list(ctx)
		at := slices.IndexFunc(list.GetMembers(), func(n *latchkeyv1.Member) bool { return n.GetId() == id })
		var step string
		switch {
		case failed != nil:
			err = failed
		case list.GetStale():
			err = errNoQuorumToRemove
		case at < 0:
			return nil
		case list.GetMembers()[at].GetLeaving():
			accepted, step = time.Now(), fmt.Sprintf("replicas left: %d", list.GetMembers()[at].GetReplicas())
		case list.GetResponder() == 0 && hedge.Transient(err): // an earlier release reports no progress
			accepted, step = time.Now(), "waiting"
		}
		if time.Since(accepted) > removalPatience*m.commandTimeout {
			return err
		}
		if step = cmp.Or(step, "retrying: "+explainShardError(err).Error()); step != shown {
			shown = step
			say(m.notes, "removing %s: %s", name, step)
		}
		select {
		case <-time.After(removalPause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// requestRemoval sends etcd's MemberRemove, which returns when the member is gone.
func (m *memberAdmin) requestRemoval(ctx context.Context, id uint64) error {
	ctx, cancel := m.bounded(ctx)
	defer cancel()
	_, err := m.cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
	switch {
	case err == nil, errors.Is(err, rpctypes.ErrGRPCMemberNotFound):
		return nil
	case rpctypes.ErrorDesc(err) == rpctypes.ErrUnhealthy.Error():
		return errOthersUnhealthy
	}
	return err
}

// mayPass reports whether a later request for a removal may succeed without an operator's help.
func mayPass(err error) bool {
	return hedge.Transient(err) || wrongNode(err) || errors.Is(err, errOthersUnhealthy) || strings.Contains(err.Error(), "a removal is unfinished")
}

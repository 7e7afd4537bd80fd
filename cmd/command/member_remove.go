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
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// removalPatience is how many command timeouts a removal is retried while the cluster rejects it or does not respond.
	removalPatience = 6
	// removalPause is the time between two attempts.
	removalPause = 500 * time.Millisecond
)

var (
	errNoQuorum        = errors.New("the cluster has no quorum; see latchkey check")
	errOthersUnhealthy = errors.New("too few of the other members have caught up and been reachable for five election timeouts; see latchkey check")
)

// removeAll removes members one at a time.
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
	case list.GetStale():
		return fmt.Errorf("nothing was removed: %w", errNoQuorum)
	case staying < factor:
		return fmt.Errorf("the replication factor is %d, and %d would remain, so nothing was removed; add a node or lower the factor first", factor, staying)
	}
	if slices.ContainsFunc(targets, func(n *latchkeyv1.Member) bool { return n.GetId() == list.GetResponder() }) {
		m.redirect(endpoints...) // that endpoint is about to stop
	}
	r := &removal{memberAdmin: m, targets: targets, accepted: time.Now(), progress: showProgress(m.notes)}
	defer r.progress.stop()
	for r.update(list); len(r.targets) > 0; {
		if err := r.attempt(ctx); err != nil {
			return fmt.Errorf("%s may still be a member, so do not stop it: %w", label(r.targets[0]), explainShardError(err))
		}
	}
	return nil
}

func label(n *latchkeyv1.Member) string { return cmp.Or(n.GetName(), hexID(n)) }

// removal is the state of removeAll.
type removal struct {
	*memberAdmin

	// targets are the members that are not gone yet, the next one first.
	targets []*latchkeyv1.Member
	// accepted is when the cluster was last seen to work on a removal.
	accepted time.Time
	progress *progress
	// begun is the member that the progress is about.
	begun uint64
}

// update takes the targets' states from a list. Leaving and dead members go first, because they block the others.
func (r *removal) update(list *memberList) {
	var left []*latchkeyv1.Member
	for _, n := range r.targets {
		if at := slices.IndexFunc(list.GetMembers(), func(now *latchkeyv1.Member) bool { return now.GetId() == n.GetId() }); at >= 0 {
			left = append(left, list.GetMembers()[at])
		} else {
			r.gone(n)
		}
	}
	rank := func(n *latchkeyv1.Member) int {
		switch {
		case n.GetLeaving():
			return 0
		case !n.GetUp():
			return 1
		}
		return 2
	}
	slices.SortStableFunc(left, func(a, b *latchkeyv1.Member) int { return rank(a) - rank(b) })
	r.targets = left
}

func (r *removal) gone(n *latchkeyv1.Member) {
	say(r.out, "removed %s", label(n))
	r.accepted = time.Now()
}

// attempt requests the removal of the next target, and fails if no further attempt should follow. The request is
// idempotent, because IDs are never reused.
func (r *removal) attempt(ctx context.Context) error {
	n := r.targets[0]
	if r.begun != n.GetId() {
		r.begun = n.GetId()
		r.progress.announce(escape("removing " + label(n)))
	}
	err := r.requestRemoval(ctx, n.GetId())
	if err == nil {
		r.gone(n)
		r.targets = r.targets[1:]
		return nil
	}
	if !mayPass(err) {
		return err
	}
	list, failed := r.list(ctx)
	if failed == nil && list.GetStale() {
		failed = errNoQuorum
	}
	if failed == nil {
		r.update(list)
	}
	var step string
	switch {
	case failed != nil:
		err = failed
	case len(r.targets) == 0 || r.targets[0].GetId() != n.GetId():
		return nil
	case r.targets[0].GetLeaving():
		r.accepted, step = time.Now(), fmt.Sprintf("replicas left: %d", r.targets[0].GetReplicas())
	}
	if time.Since(r.accepted) > removalPatience*r.commandTimeout {
		return err
	}
	r.progress.announce(escape(fmt.Sprintf("removing %s: %s", label(n), cmp.Or(step, "retrying: "+explainShardError(err).Error()))))
	if !timing.Sleep(ctx, removalPause) {
		return context.Cause(ctx)
	}
	return nil
}

// requestRemoval sends etcd's MemberRemove, which returns when the member is gone.
func (m *memberAdmin) requestRemoval(ctx context.Context, id uint64) error {
	ctx, cancel := m.bounded(ctx)
	defer cancel()
	_, err := m.cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
	return decodeRemoval(err)
}

// decodeRemoval restores the sentinels of MemberRemove's errors, which differ only by their texts on the wire.
func decodeRemoval(err error) error {
	switch {
	case err == nil, errors.Is(err, rpctypes.ErrGRPCMemberNotFound):
		return nil
	case rpctypes.ErrorDesc(err) == rpctypes.ErrUnhealthy.Error():
		return errOthersUnhealthy
	case strings.Contains(err.Error(), strings.TrimPrefix(system.ErrLeaving.Error(), "system: ")):
		return &messageError{withoutCode(err).Error(), system.ErrLeaving}
	}
	return err
}

// mayPass reports whether a later request for a removal may succeed without an operator's help.
func mayPass(err error) bool {
	return hedge.Transient(err) || wrongNode(err) || errors.Is(err, errOthersUnhealthy) || errors.Is(err, system.ErrLeaving)
}

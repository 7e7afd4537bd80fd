package api

import (
	"context"
	"log/slog"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/admission/tenant"
)

// DefaultQuotaBytes is the quota where none is set, etcd's.
const DefaultQuotaBytes = int64(2) << 30

// What etcd reckons for a key or a lease beside the bytes that the client sent.
const (
	keyOverhead   = 256
	leaseOverhead = 64
)

// admission keeps the store from growing beyond its quota, and refuses what the
// raised alarms forbid.
type admission struct {
	cluster Cluster
	// size returns the logical size in bytes of all retained versions and of the leases.
	size func() int64
	// quota is in bytes; negative means none.
	quota int64
	// copying is the size of the stored values that admitted puts with ignore_value are about to copy. No queue
	// bounds it, because their requests are small.
	copying atomic.Int64
	// budgets and tenants may be nil.
	budgets *budget.Set
	tenants *tenant.Enforcer
	log     *slog.Logger
}

type beyondQuotaKey struct{}

// beyondQuota returns a context whose writes are admitted in a full store. Releases and renewals can
// rewrite a queue entry, and refusing them would strand locks or let them expire.
func beyondQuota(ctx context.Context) context.Context {
	return context.WithValue(ctx, beyondQuotaKey{}, true)
}

func isBeyondQuota(ctx context.Context) bool { return ctx.Value(beyondQuotaKey{}) != nil }

// alarmConfirmer is an optional extension of Cluster, for a node that can lag. Concurrent calls share
// their read barriers.
type alarmConfirmer interface {
	// ConfirmAlarms returns when Alarms reflects every change that was acknowledged before the call.
	ConfirmAlarms(ctx context.Context) error
	// ConfirmSize returns when DBSize reflects every such deletion and compaction.
	ConfirmSize(ctx context.Context) error
}

func confirmAlarms(ctx context.Context, c Cluster) error {
	if confirmer, ok := c.(alarmConfirmer); ok {
		return confirmer.ConfirmAlarms(ctx)
	}
	return nil
}

func confirmSize(ctx context.Context, c Cluster) error {
	if confirmer, ok := c.(alarmConfirmer); ok {
		return confirmer.ConfirmSize(ctx)
	}
	return nil
}

func (a *admission) fits(cost int) bool { return a.quota < 0 || a.size()+int64(cost) < a.quota }

// reserve refuses a request that would add cost bytes where there is no room,
// after it has raised the NOSPACE alarm. A request that costs nothing passes.
func (a *admission) reserve(ctx context.Context, cost int) error {
	if cost == 0 || a.fits(cost) || isBeyondQuota(ctx) {
		return nil
	}
	// Without a quorum, the node can neither raise the alarm nor learn of freed space.
	if confirmAlarms(ctx, a.cluster) != nil || a.raised(pb.AlarmType_NOSPACE) {
		return errNoSpace
	}
	// A size from before the operator's compaction would raise the disarmed alarm again.
	_ = confirmSize(ctx, a.cluster) // after a failure, the known size counts
	if a.fits(cost) {
		return nil
	}
	if _, err := a.cluster.RaiseAlarm(ctx, a.cluster.MemberID(), pb.AlarmType_NOSPACE); err != nil {
		a.log.LogAttrs(ctx, slog.LevelWarn, "cannot raise the alarm",
			slog.String("alarm", pb.AlarmType_NOSPACE.String()), slog.Any("error", err))
	}
	return errNoSpace
}

// write refuses a write whose caller has gone, and one that an alarm forbids. The alarm may have been disarmed
// at another node, so a refusal needs a read barrier. If that fails, its error tells the client to try elsewhere.
func (a *admission) write(ctx context.Context, grows bool) error {
	if err := ctx.Err(); err != nil {
		return toStatus(err)
	}
	if a.forbidden(ctx, grows) == nil {
		return nil
	}
	if err := confirmAlarms(ctx, a.cluster); err != nil {
		return toStatus(err)
	}
	return a.forbidden(ctx, grows)
}

// forbidden returns the error of a known alarm that forbids a write. NOSPACE forbids only what makes the
// store grow: deletions, compactions and the ends of leases make room.
func (a *admission) forbidden(ctx context.Context, grows bool) error {
	switch alarms := a.cluster.Alarms(); {
	case hasAlarm(alarms, pb.AlarmType_CORRUPT):
		return errCorrupt
	case grows && hasAlarm(alarms, pb.AlarmType_NOSPACE) && !isBeyondQuota(ctx):
		return errNoSpace
	default:
		return nil
	}
}

func (a *admission) raised(kind pb.AlarmType) bool {
	return hasAlarm(a.cluster.Alarms(), kind)
}

// hasAlarm tells whether any member raised an alarm of this kind.
func hasAlarm(alarms []*pb.AlarmMember, kind pb.AlarmType) bool {
	for _, m := range alarms {
		if m.GetAlarm() == kind {
			return true
		}
	}
	return false
}

// costPut is what etcd reckons that a put adds, in bytes.
func costPut(r *pb.PutRequest) int {
	return keyOverhead + len(r.GetKey()) + len(r.GetValue())
}

// costTxn is the cost of a transaction's dearer branch, nested ones included.
func costTxn(r *pb.TxnRequest) int { return dearestPath(r, costPut) }

func dearestPath(r *pb.TxnRequest, cost func(*pb.PutRequest) int) int {
	return max(costBranch(r.GetSuccess(), cost), costBranch(r.GetFailure(), cost))
}

func costBranch(ops []*pb.RequestOp, cost func(*pb.PutRequest) int) int {
	sum := 0
	for _, op := range ops {
		if p := op.GetRequestPut(); p != nil {
			sum += cost(p)
		} else if t := op.GetRequestTxn(); t != nil {
			sum += dearestPath(t, cost)
		}
	}
	return sum
}

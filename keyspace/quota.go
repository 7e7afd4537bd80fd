package keyspace

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// The fixed overhead in bytes that etcd's quota charges for a key and for a lease.
const (
	keyOverhead   = 256
	leaseOverhead = 64
)

// admission rejects writes that are too large, exceed a quota or are forbidden by an alarm.
type admission struct {
	rules   *validate.Rules
	cluster Cluster
	storage Storage
	// quota is in bytes; negative means none.
	quota     int64
	compactor Compactor
	// timeout bounds the wait for the compactor.
	timeout time.Duration
	// copying is the total size of the stored values that in-flight puts with ignore_value will copy. It is
	// tracked because their requests are small, so the write queues' size limits do not bound it.
	copying atomic.Int64
	// budgets limits the memory of a review's reads, and tenants is Config.Tenants.
	budgets *budget.Set
	tenants *tenant.Enforcer
	log     *slog.Logger
	times   requestTimes
}

func (a *admission) fits(cost int) bool {
	return a.quota < 0 || a.storage.DBSize()+int64(cost) < a.quota
}

// reserve raises NOSPACE and rejects a request if cost more bytes would exceed the quota, and automatic compaction
// cannot make room for them. A cost of 0 always passes.
func (a *admission) reserve(ctx context.Context, mode router.Mode, cost int) error {
	if cost == 0 || a.fits(cost) {
		return nil
	}
	if err := mode.MayWait(router.ForQuota); err != nil {
		return err
	}
	// Reject at once if NOSPACE is raised or there is no quorum. Without one, the node cannot raise it or learn of freed space.
	if a.cluster.ConfirmAlarms(ctx) != nil || a.raised(pb.AlarmType_NOSPACE) {
		return ErrNoSpace
	}
	// Refresh the size first. After an operator has compacted and disarmed NOSPACE, a stale size would raise it again.
	_ = a.storage.ConfirmSize(ctx) // if this fails, the local size decides
	if a.fits(cost) {
		return nil
	}
	if fits, err := a.awaitCompaction(ctx, cost); fits || err != nil {
		return err
	}
	began := time.Now()
	_, err := a.cluster.RaiseAlarm(ctx, a.cluster.MemberID(), pb.AlarmType_NOSPACE)
	a.times.since(began, "Alarm", err)
	if err != nil {
		a.log.LogAttrs(ctx, slog.LevelWarn, "cannot raise the alarm",
			slog.String("alarm", pb.AlarmType_NOSPACE.String()), slog.Any("error", err))
	}
	return ErrNoSpace
}

// awaitCompaction reports whether automatic compaction has made room for cost bytes. If it is merely too slow, the write
// fails without an alarm, which would stop all acquires until an operator disarms it.
func (a *admission) awaitCompaction(ctx context.Context, cost int) (bool, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, a.timeout, budget.ErrExhausted)
	defer cancel()
	return a.compactor.AwaitRoom(ctx, int64(cost))
}

// write rejects a write if it is too large, its context has ended, or an alarm forbids it. It confirms an alarm with a read
// barrier, because another node may have disarmed it. If the barrier fails, its error tells the client to try elsewhere.
func (a *admission) write(ctx context.Context, mode router.Mode, bytes int, grows bool) error {
	if err := a.rules.Size(auth.From(ctx), bytes); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if a.forbidden(grows) == nil {
		return nil
	}
	if err := mode.MayWait(router.ForAlarm); err != nil {
		return err
	}
	if err := a.cluster.ConfirmAlarms(ctx); err != nil {
		return err
	}
	return a.forbidden(grows)
}

// forbidden returns the error of a locally known alarm that forbids a write. NOSPACE forbids only writes that grow the
// store, because deletions, compactions and revocations free space.
func (a *admission) forbidden(grows bool) error {
	switch alarms := a.cluster.Alarms(); {
	case HasAlarm(alarms, pb.AlarmType_CORRUPT):
		return mvcc.ErrCorrupt
	case grows && HasAlarm(alarms, pb.AlarmType_NOSPACE):
		return ErrNoSpace
	default:
		return nil
	}
}

func (a *admission) raised(kind pb.AlarmType) bool {
	return HasAlarm(a.cluster.Alarms(), kind)
}

// HasAlarm reports whether any member has raised an alarm of this kind.
func HasAlarm(alarms []*pb.AlarmMember, kind pb.AlarmType) bool {
	for _, m := range alarms {
		if m.GetAlarm() == kind {
			return true
		}
	}
	return false
}

// charged returns the part of a write's cost that counts against the quota.
func charged(cost int, quota router.Quota) int {
	if quota == router.BeyondQuota {
		return 0
	}
	return cost
}

// costPut is etcd's estimate of the bytes that a put adds.
func costPut(r *pb.PutRequest) int {
	return keyOverhead + len(r.GetKey()) + len(r.GetValue())
}

// costLock is the cost of a lock command's puts and leases.
func costLock(c *lockcmd.Command) int {
	cost := leaseOverhead * len(c.GetGrants())
	for _, op := range c.GetOps() {
		if !op.GetDelete() {
			cost += keyOverhead + len(op.GetKey()) + len(op.GetValue())
		}
	}
	return cost
}

// costTxn is the cost of a transaction's more expensive branch, including nested transactions.
func costTxn(r *pb.TxnRequest) int { return costliestPath(r, costPut) }

func costliestPath(r *pb.TxnRequest, cost func(*pb.PutRequest) int) int {
	return max(costBranch(r.GetSuccess(), cost), costBranch(r.GetFailure(), cost))
}

func costBranch(ops []*pb.RequestOp, cost func(*pb.PutRequest) int) int {
	sum := 0
	for _, op := range ops {
		if p := op.GetRequestPut(); p != nil {
			sum += cost(p)
		} else if t := op.GetRequestTxn(); t != nil {
			sum += costliestPath(t, cost)
		}
	}
	return sum
}

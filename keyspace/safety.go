package keyspace

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// safeRead serves a query, unless this node's data may be corrupt.
func (k *Keyspace) safeRead(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	if err := k.trusted(ctx, router.Single, q.Range.GetSerializable() || q.Consistency.Internal()); err != nil {
		return nil, err
	}
	return k.router.Read(ctx, q)
}

// safeWrite passes the writes that this node may make to the router.
func (k *Keyspace) safeWrite(ctx context.Context, b router.Batch) {
	for _, w := range b.Writes {
		w.Err = k.mayWrite(ctx, b.Mode, w.Request)
	}
	b = b.Pending()
	if len(b.Writes) > 0 {
		k.router.Write(ctx, b)
		k.compactor.NoteWrite()
	}
}

// mayWrite rejects a write if this node's data may be corrupt. It delays puts until the rollback check, and throttles acquires.
func (k *Keyspace) mayWrite(ctx context.Context, mode router.Mode, request proto.Message) error {
	if err := k.trusted(ctx, mode, false); err != nil {
		return err
	}
	if err := k.awaitRollbackCheck(ctx, mode, request); err != nil {
		return err
	}
	return k.compactor.Admit(ctx, mode, request)
}

// trusted returns an error if a CORRUPT alarm says that this node's data may be wrong. The alarm may have been
// disarmed at another node, so a refusal needs a read barrier, except for a serializable request.
func (k *Keyspace) trusted(ctx context.Context, mode router.Mode, serializable bool) error {
	if !k.cluster.Suspect() {
		return nil
	}
	if !serializable {
		if err := mode.MayWait(router.ForAlarm); err != nil {
			return err
		}
		if err := k.cluster.ConfirmAlarms(ctx); err != nil || !k.cluster.Suspect() {
			return err
		}
	}
	return mvcc.ErrCorrupt
}

// awaitRollbackCheck delays a request that may put a key until the node has checked for a rollback.
func (k *Keyspace) awaitRollbackCheck(ctx context.Context, mode router.Mode, request proto.Message) error {
	if k.mayPut.Load() {
		return nil
	}
	select {
	case <-k.rollbackChecked:
		k.mayPut.Store(true)
		return nil
	default:
	}
	if !anyPut(router.AsTxn(request), func(*pb.PutRequest) bool { return true }) {
		return nil
	}
	if err := mode.MayWait(router.ForAlarm); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, k.timeout, raft.ErrTimeout)
	defer cancel()
	select {
	case <-k.rollbackChecked:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// SetAlarm raises or clears an alarm, and returns the alarms that it has changed. The caller must have required the root role.
func (k *Keyspace) SetAlarm(ctx context.Context, member uint64, a pb.AlarmType, raised bool) ([]*pb.AlarmMember, error) {
	set := k.cluster.ClearAlarm
	if raised {
		set = k.cluster.RaiseAlarm
	}
	began := time.Now()
	changed, err := set(ctx, member, a)
	k.times.since(began, "Alarm", err)
	return changed, err
}

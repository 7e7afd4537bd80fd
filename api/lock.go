package api

import (
	"context"
	"errors"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/lockmetrics"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/lock"
)

// FencingTokenHeader is the gRPC header of a Lock response that carries the fencing token: the create revision of the
// holder's key, in decimal.
const FencingTokenHeader = "latchkey-fencing-token"

// lockService is etcd's Lock service.
type lockService struct {
	v3lockpb.UnsafeLockServer

	etcdLocks etcdLocks
	metrics   *lockmetrics.Metrics
}

var _ v3lockpb.LockServer = (*lockService)(nil)

// Lock returns when the caller holds the lock. It sends the fencing token in FencingTokenHeader.
func (s *lockService) Lock(ctx context.Context, r *v3lockpb.LockRequest) (resp *v3lockpb.LockResponse, err error) {
	err = s.etcdLocks.run(ctx, apierr.ErrLockLost, func(waiting context.Context) error {
		began := time.Now()
		held, err := s.etcdLocks.locks.Lock(keyspace.KeepLogin(waiting), r.GetName(), r.GetLease())
		s.measureLock(waiting, began, held.EntryRef, err)
		if err != nil {
			return err
		}
		resp = &v3lockpb.LockResponse{Header: held.Header, Key: []byte(held.Key)}
		return grpc.SetHeader(ctx, metadata.Pairs(FencingTokenHeader, strconv.FormatInt(held.Token, 10)))
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// Unlock releases a lock, or leaves its queue.
func (s *lockService) Unlock(ctx context.Context, r *v3lockpb.UnlockRequest) (resp *v3lockpb.UnlockResponse, err error) {
	err = s.etcdLocks.run(ctx, apierr.ErrLockLost, func(ctx context.Context) error {
		header, err := s.etcdLocks.locks.Unlock(ctx, r.GetKey())
		resp = &v3lockpb.UnlockResponse{Header: header}
		return err
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// etcdLocks is the common part of etcd's Lock and Election services.
type etcdLocks struct {
	locks   *lock.Service
	streams *streams
	headers keyspace.Headers
}

// run runs a call that may block indefinitely, and registers it so that Stop cancels it. It returns lost if the
// caller's queue entry was deleted.
func (t etcdLocks) run(ctx context.Context, lost error, call func(context.Context) error) error {
	ctx, done, err := t.streams.open(ctx, false)
	if err != nil {
		return err
	}
	defer done()
	err = call(ctx)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return apierr.EndOf(ctx)
	case errors.Is(err, lock.ErrLost):
		return lost
	default:
		return etcdLockError(apierr.Status(err))
	}
}

// etcdLockError changes the code of an error that clientv3 recognizes to Unknown, as etcd's Lock and Election do.
func etcdLockError(err error) error {
	if known, ok := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err)); ok {
		return apierr.Unknown(known.Error())
	}
	return err
}

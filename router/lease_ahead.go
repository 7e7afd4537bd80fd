package router

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
)

// The early renewal of a lock's next holder. See "Waiting and granting" in docs/design/locks.md.

// errNotPassed means that a renewal by LeaseRenewAhead is still unconfirmed: no later proposal of its leader has been applied.
var errNotPassed = errors.New("no later proposal has been applied")

// LeaseRenewAhead renews a lease, and prepares a read of key that needs no round trip. The key's shard needs a local
// replica. If that shard also owns the lease, its leader's next proposal confirms the renewal in place of a read barrier.
//
// A ttl of 0 means that the caller must renew as usual. The returned function, proved, returns a nil response until the
// replica has applied such a proposal. Afterwards it reads with InShard consistency, and sees every change acknowledged
// before the renewal.
func (r *Router) LeaseRenewAhead(ctx context.Context, id int64, key []byte) (
	ttl int64, proved func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error), err error,
) {
	err = r.reroute(ctx, func(rt *routing) error {
		ttl, proved, err = rt.tryRenewAhead(ctx, id, key)
		return err
	})
	return ttl, proved, err
}

func (r *routing) tryRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved RangeFunc, err error) {
	d, err := r.key(key)
	if err != nil || d.replica() == nil || id == shard.NoLease {
		return 0, neverConfirmed, err
	}
	ahead, err := r.renewAndMark(ctx, d, id)
	passed := func(_ context.Context, at dataShard, _ *shard.Scope) error {
		if at != d || !d.replica().Passed(ahead.BatchID) || d.replica().Frozen() {
			return errNotPassed
		}
		return nil
	}
	return ahead.TTL, func(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
		resp, err := r.rangeInShard(ctx, readRequest{keys: req}, passed)
		if errors.Is(err, errNotPassed) {
			return nil, nil
		}
		return resp, err
	}, err
}

// neverConfirmed is the read of a declined renewal.
func neverConfirmed(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) { return nil, nil }

// renewAndMark renews a lease, and then has the leader of d take a mark.
func (r *routing) renewAndMark(ctx context.Context, d dataShard, id int64) (shard.Ahead, error) {
	owner, err := r.lease(id)
	if err != nil {
		return shard.Ahead{}, err
	}
	a, err := r.access(ctx)
	if err != nil {
		return shard.Ahead{}, err
	}
	if owner == d {
		if err := r.mayRenew(ctx, a, id, nil); err != nil {
			return shard.Ahead{}, err
		}
		return r.renewAheadAt(ctx, a, d, id)
	}
	renewed, err := r.tryLeaseRenew(ctx, id, nil)
	if err != nil || renewed.TTL <= 0 {
		return shard.Ahead{}, err
	}
	// The mark must follow the renewal. Otherwise the lease could end and its ID be granted again in between, and the
	// read could still find the earlier lease's key.
	marked, err := r.renewAheadAt(ctx, a, d, shard.NoLease)
	if err != nil || marked.Term == 0 {
		return shard.Ahead{}, err
	}
	return shard.Ahead{TTL: renewed.TTL, BatchID: marked.BatchID}, nil
}

func (r *routing) renewAheadAt(ctx context.Context, a access, d dataShard, id int64) (ahead shard.Ahead, err error) {
	err = r.atLeader(ctx, d, func(ctx context.Context, l leader.Leader) error {
		ahead, err = l.RenewAhead(ctx, a.epoch(), id)
		return a.refused(err)
	})
	return ahead, err
}

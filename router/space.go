package router

import (
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/mvcc"
)

// ErrNoSpace is returned for a write that would grow a shard that has no quorum with enough disk space. Nothing was written.
var ErrNoSpace = errors.New("router: too many replicas of the shard are short of disk space")

// OutOfSpace returns the shards that reject puts and lease grants, in ascending order, and whether these are all shards.
func (r *Router) OutOfSpace() (shards []uint64, all bool) {
	if !r.reports.Shortage() {
		return nil, false
	}
	rt := r.routes()
	for id, d := range rt.shards {
		if r.outOfSpace(d) {
			shards = append(shards, id)
		}
	}
	slices.Sort(shards)
	return shards, len(shards) > 0 && len(shards) == len(rt.shards)
}

func (r *Router) outOfSpace(d dataShard) bool {
	return r.reports.OutOfSpace(r.system.State(), d.ShardID())
}

// lacksSpace reports whether a write could add a key or a lease to a shard that is out of space. As under etcd's alarm,
// both branches of a transaction count.
func (r *routing) lacksSpace(request proto.Message, quota Quota) (lacks bool) {
	if quota == BeyondQuota || !r.reports.Shortage() {
		return false
	}
	check := func(d dataShard, err error) { lacks = lacks || err == nil && r.outOfSpace(d) }
	mvcc.EachPut(AsTxn(request), func(put *pb.PutRequest) { check(r.key(put.Key)) })
	if c, ok := request.(*lockcmd.Command); ok {
		for _, l := range c.GetGrants() {
			check(r.lease(l.GetId()))
		}
	}
	return lacks
}

// LeaseOutOfSpace reports whether the grant of a lease should be rejected for lack of disk space. LeaseGrant does not check
// that, because a lock's renewal may need a new lease. For the ID 0, any shard with space will do.
func (r *Router) LeaseOutOfSpace(id int64) bool {
	shards, all := r.OutOfSpace()
	return all || id != 0 && len(shards) > 0 && slices.Contains(shards, r.ShardOfLease(id))
}

package api

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
)

// etcd forwards three calls to its leader, and says "no leader" if their time ends without one.
func TestCallsThatWaitForALeader(t *testing.T) {
	const timeout, noLeader = "etcdserver: request timed out", "etcdserver: no leader"
	ctx := t.Context()
	for name, tc := range map[string]struct {
		call func(*running) error
		want string
	}{
		"KeepAlive": {func(r *running) error {
			stream := keepAliveStream(t, r)
			send(t, stream, 1)
			return failure(stream.Recv())
		}, noLeader},
		"TimeToLive": {func(r *running) error {
			return failure(r.lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1}))
		}, noLeader},
		"MemberPromote": {func(r *running) error {
			return failure(r.cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: 1}))
		}, noLeader},
		"MemberRemove": {func(r *running) error { return failure(r.cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: 1})) }, timeout},
		"Revoke":       {func(r *running) error { return failure(r.lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 1})) }, timeout},
		"Put":          {func(r *running) error { return failure(r.kv.Put(ctx, &pb.PutRequest{Key: []byte("k")})) }, timeout},
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t, nil)
			r.set(func() { r.fail, r.unchanged = raft.ErrTimeout, raft.ErrTimeout })
			// The cluster has a leader, as it does if one data shard is down.
			wantStatus(t, tc.call(r), codes.Unavailable, timeout)
			r.leader.Store(0)
			wantStatus(t, tc.call(r), codes.Unavailable, tc.want)
		})
	}
}

// The lock API's timeouts name the shards without a leader, so its calls on leases keep the timeout.
func TestKeyspaceKeepsItsTimeouts(t *testing.T) {
	n := newNode(t)
	n.fail = raft.ErrTimeout
	n.leader.Store(0)
	store := n.config(t).Keyspace
	for _, err := range []error{
		failure(store.LeaseRenew(t.Context(), 1, nil)),
		failure(store.LeaseTimeToLive(t.Context(), &pb.LeaseTimeToLiveRequest{ID: 1})),
	} {
		if !keyspace.Transient(err) {
			t.Errorf("%v is not transient", err)
		}
	}
}

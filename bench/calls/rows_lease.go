package main

import (
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// leaseTTL is in seconds, and outlasts a run.
const leaseTTL = 3600

func leaseRows() []row {
	leases, keys := dimension{unit: "leases", small: 1000}, dimension{unit: "keys", small: 100}
	return slices.Concat(on(emptyStore,
		row{name: "lease-grant", also: alsoJSON, run: leaseGrant},
		row{name: "lease-revoke", also: alsoJSON, run: func(t *trial) { leaseRevoke(t, 0) }},
		row{name: "lease-keepalive", also: alsoJSON, run: func(t *trial) { keepAlive(t, t.grant(1)) }},
		row{name: "lease-ttl", also: alsoJSON, run: func(t *trial) { leaseTimeToLive(t, 0) }},
		row{name: "lease-put", run: leasePut},
	), on(manyLeases,
		row{name: "keepalive-burst", by: leases, run: func(t *trial) { keepAlive(t, t.manyLeases()) }},
		row{name: "lease-list", by: leases, also: alsoJSON, run: leaseList},
	), on(largeCalls,
		row{name: "lease-ttl-keys", by: keys, run: func(t *trial) { leaseTimeToLive(t, t.size) }},
		row{name: "lease-revoke-keys", by: keys, run: func(t *trial) { leaseRevoke(t, t.size) }},
	), on(manyShards,
		row{name: "shards-keepalive-burst", by: byShards, run: func(t *trial) {
			keepAlive(t, shared(t, "leases", func() []int64 { return t.grant(1000) }))
		}},
	))
}

// grant prepares n leases.
func (t *trial) grant(n int) []int64 {
	return many(t, n, func(int) int64 {
		resp, err := pb.NewLeaseClient(t.conn).LeaseGrant(t.ctx, &pb.LeaseGrantRequest{TTL: leaseTTL})
		t.ok(err)
		return resp.GetID()
	})
}

func (t *trial) manyLeases() []int64 {
	return shared(t, "leases", func() []int64 { return t.grant(t.size) })
}

// grantWithKeys prepares n leases with some keys each.
func (t *trial) grantWithKeys(n, keys int) []int64 {
	ids, first := t.grant(n), t.fresh(n*keys)
	if keys > 0 {
		t.write(n, func(i int) (ops []*pb.RequestOp) {
			for k := range keys {
				op := putOp(t.key(first+i*keys+k), nil)
				op.GetRequestPut().Lease = ids[i]
				ops = append(ops, op)
			}
			return ops
		})
	}
	return ids
}

func leaseGrant(t *trial) {
	t.each(func(int) {
		resp, err := t.lease().LeaseGrant(t.ctx, &pb.LeaseGrantRequest{TTL: leaseTTL})
		t.check(err, resp.GetID() != 0 && resp.GetTTL() == leaseTTL)
	})
}

func leaseRevoke(t *trial, keys int) {
	ids := t.grantWithKeys(t.calls, keys)
	t.each(func(i int) {
		_, err := t.lease().LeaseRevoke(t.ctx, &pb.LeaseRevokeRequest{ID: ids[i]})
		t.ok(err)
	})
	resp, err := t.lease().LeaseTimeToLive(t.ctx, &pb.LeaseTimeToLiveRequest{ID: ids[t.calls-1]})
	t.check(err, resp.GetTTL() == -1)
}

// keepAlive times the renewal of all leases on one stream, without waiting for a response before the next request.
func keepAlive(t *trial, ids []int64) {
	stream, err := t.lease().LeaseKeepAlive(t.ctx)
	t.ok(err)
	var want int64
	for _, id := range ids {
		want += id
	}
	t.each(func(int) {
		if !t.ok(stream.Send(&pb.LeaseKeepAliveRequest{ID: ids[0]})) {
			return
		}
		var sender sync.WaitGroup
		sender.Go(func() {
			for _, id := range ids[1:] {
				t.ok(stream.Send(&pb.LeaseKeepAliveRequest{ID: id}))
			}
		})
		defer sender.Wait()
		var sum int64
		for range ids {
			resp, err := stream.Recv()
			t.check(err, resp.GetTTL() == leaseTTL)
			sum += resp.GetID()
		}
		t.check(nil, sum == want)
	})
}

func leaseTimeToLive(t *trial, keys int) {
	id := t.grantWithKeys(1, keys)[0]
	t.each(func(int) {
		resp, err := t.lease().LeaseTimeToLive(t.ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: keys > 0})
		t.check(err, resp.GetGrantedTTL() == leaseTTL && len(resp.GetKeys()) == keys)
	})
}

// leasePut times the first put with each lease, which usually belongs to another shard than the key.
func leasePut(t *trial) {
	ids, first := t.grant(t.calls), t.fresh(t.calls)
	t.each(func(i int) {
		resp, err := t.kv().Put(t.ctx, &pb.PutRequest{Key: t.key(first + i), Lease: ids[i]})
		t.check(err, resp.GetHeader().GetRevision() > 1)
	})
}

func leaseList(t *trial) {
	t.manyLeases()
	t.each(func(int) {
		resp, err := t.lease().LeaseLeases(t.ctx, &pb.LeaseLeasesRequest{})
		t.check(err, len(resp.GetLeases()) == t.size)
	})
}

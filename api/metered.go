package api

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/contract"
)

// meteredStore wraps the backend. It charges every read to the memory budget, through a budget.Meter, and records
// latencies. It embeds nothing, so a new method of the store does not compile until it is handled here.
type meteredStore struct {
	store   contract.Store
	leases  contract.Leases
	budgets *budget.Set
	times   requestTimes
}

// metered runs call and charges its result to a memory budget. If memory is short, it waits and retries. Memory for a client's
// response stays reserved until that is sent. Other memory is released on return, so that a lock waiter holds none.
func metered[Request, Response any](
	ctx context.Context, m *meteredStore, call func(context.Context, Request) (*Response, error), req Request,
) (resp *Response, err error) {
	if budget.MeterOf(ctx) != nil {
		return call(ctx, req) // the caller runs a meter of its own
	}
	var meter *budget.Meter
	if c := callOf(ctx); c != nil && c.returnsKeys {
		meter = &c.meter
	} else {
		meter = new(m.budgets.LockMeter())
		defer meter.Release()
	}
	ctx = budget.WithMeter(ctx, meter)
	err = meter.Run(ctx, func() error {
		resp, err = call(ctx, req)
		return err
	})
	return resp, err
}

// Read is metered. If a page of lock entries (contract.Entries) is too large for the budget, it retries with a lower limit.
func (m *meteredStore) Read(ctx context.Context, q contract.Query) (*pb.RangeResponse, error) {
	for {
		resp, err := metered(ctx, m, m.timedRead, q)
		if q.Filter != contract.Entries || !errors.Is(err, budget.ErrTooLarge) || q.Range.GetLimit() <= 1 {
			return resp, err
		}
		q.Range = proto.CloneOf(q.Range)
		q.Range.Limit = max(q.Range.Limit/4, 1)
	}
}

// LeaseRenewAhead forwards the renewal, and charges the returned read function to the memory budget.
func (m *meteredStore) LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved contract.RangeFunc, err error) {
	ttl, read, err := m.store.LeaseRenewAhead(ctx, id, key)
	return ttl, func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
		return metered(ctx, m, read, r)
	}, err
}

// RangeStream keeps two chunks in memory, which sendChunks reserves.
func (m *meteredStore) RangeStream(ctx context.Context, r *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error {
	return m.store.RangeStream(ctx, r, maxBytes, emit)
}

// Write is metered if a response can contain keys.
func (m *meteredStore) Write(ctx context.Context, b contract.Batch) {
	if !slices.ContainsFunc(b.Writes, mayReturnKeys) {
		m.timedWrite(ctx, b)
		return
	}
	_, err := metered(ctx, m, func(ctx context.Context, b contract.Batch) (*struct{}, error) {
		m.timedWrite(ctx, b)
		return nil, b.TakeErr()
	}, b)
	b.Fail(err)
}

func mayReturnKeys(w *contract.Write) bool {
	switch r := w.Request.(type) {
	case interface{ GetPrevKv() bool }:
		return r.GetPrevKv()
	case *pb.TxnRequest:
		return !onlyDeletes(r) || w.Size() > budget.FreeBytes
	}
	return false
}

// LeaseTimeToLive is metered if it returns keys.
func (m *meteredStore) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	if !r.GetKeys() {
		return m.leases.LeaseTimeToLive(ctx, r)
	}
	return metered(ctx, m, m.leases.LeaseTimeToLive, r)
}

// LeaseLeases is metered.
func (m *meteredStore) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return metered(ctx, m, m.leases.LeaseLeases, r)
}

// BatchShard is not metered, because it reads no keys.
func (m *meteredStore) BatchShard(key []byte) (uint64, bool) { return m.store.BatchShard(key) }

// Compact is not metered, because it returns no keys.
func (m *meteredStore) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	return timed(ctx, m.times, "Compaction", r, m.store.Compact)
}

// LeaseGrant is not metered, because it returns no keys.
func (m *meteredStore) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return timed(ctx, m.times, "LeaseGrant", r, m.leases.LeaseGrant)
}

// LeaseRevoke is not metered, because it returns no keys.
func (m *meteredStore) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return timed(ctx, m.times, "LeaseRevoke", r, m.leases.LeaseRevoke)
}

// LeaseRenew is not metered, because it returns no keys.
func (m *meteredStore) LeaseRenew(ctx context.Context, id int64, admit contract.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	return m.leases.LeaseRenew(ctx, id, admit)
}

// LeaseRenewBatch is not metered, because it returns no keys.
func (m *meteredStore) LeaseRenewBatch(ctx context.Context, ids []int64) (ttls []int64) {
	return m.leases.LeaseRenewBatch(ctx, ids)
}

// LeaseNear is not metered, because it reads no keys.
func (m *meteredStore) LeaseNear(key []byte) int64 { return m.store.LeaseNear(key) }

// Divided is not metered, because it reads no keys.
func (m *meteredStore) Divided(key, end []byte) bool { return m.store.Divided(key, end) }

// KnowsDataLeader is not metered, because it reads no keys.
func (m *meteredStore) KnowsDataLeader() bool { return m.leases.KnowsDataLeader() }

// LeaseOutOfSpace is not metered, because it reads no keys.
func (m *meteredStore) LeaseOutOfSpace(id int64) bool { return m.leases.LeaseOutOfSpace(id) }

package router

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// A list of leases or of their keys is charged to the call's memory budget before it is copied. These are the bytes
// charged per lease and per key, in addition to the key's length.
const listedLeaseBytes, listedKeyBytes = 128, 48

// chargeLeases charges the call's memory budget for listing the shard's leases.
func (s *localShard) chargeLeases(ctx context.Context) error {
	return budget.MeterOf(ctx).Charge(ctx, int64(s.LeaseTable().Len())*listedLeaseBytes)
}

// chargeAttached charges the call's memory budget for listing a lease's keys on a shard.
func chargeAttached(ctx context.Context, d dataShard, id int64) error {
	m := budget.MeterOf(ctx)
	if m == nil {
		return nil
	}
	if s := d.remote(); s != nil {
		_, err := s.AttachedAt(ctx, id, 0) // only a provider knows the list's size, so fetch the list
		return err
	}
	var size int64
	d.replica().EveryKeyExcept(id, nil, func(key []byte) bool {
		size += int64(len(key)) + listedKeyBytes
		return size <= m.Most()
	})
	return m.Charge(ctx, size)
}

// AttachedAt returns the keys of a lease at a closed revision.
func (s *localShard) AttachedAt(ctx context.Context, id, rev int64) ([][]byte, error) {
	if err := chargeAttached(ctx, s, id); err != nil {
		return nil, err
	}
	return s.Data.AttachedAt(ctx, id, rev)
}

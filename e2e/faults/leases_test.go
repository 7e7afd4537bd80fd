package faults

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// stalledLease answers no keepalive until the lease has expired.
type stalledLease struct {
	clientv3.Lease
	clientv3.KV
	expiry time.Time
}

func (stalledLease) Grant(context.Context, int64) (*clientv3.LeaseGrantResponse, error) {
	return &clientv3.LeaseGrantResponse{ID: 1}, nil
}

func (stalledLease) Put(context.Context, string, string, ...clientv3.OpOption) (*clientv3.PutResponse, error) {
	return &clientv3.PutResponse{}, nil
}

func (s stalledLease) KeepAliveOnce(ctx context.Context, _ clientv3.LeaseID) (*clientv3.LeaseKeepAliveResponse, error) {
	if timing.Sleep(ctx, time.Until(s.expiry)); ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return nil, rpctypes.ErrLeaseNotFound
}

func TestAnExpiryIsEarlyOnlyIfSeenWithinTheTTL(t *testing.T) {
	const ttl = 10
	for lifetime, want := range map[time.Duration]int{ttl*time.Second - time.Millisecond: 1, ttl * time.Second: 0} {
		synctest.Test(t, func(t *testing.T) {
			r, s := new(Report), stalledLease{expiry: time.Now().Add(lifetime)}
			NewLeases(r, 1, ttl, 0, []*clientv3.Client{{Lease: s, KV: s}}).keep(t.Context(), 0)
			if got := r.Violations(); len(got) != want {
				t.Errorf("expired after %v: got %q, want %d violations", lifetime, got, want)
			}
		})
	}
}

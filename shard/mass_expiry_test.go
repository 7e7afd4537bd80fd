package shard

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
)

// Leases with keys reach their deadline at the same instant, and slow proposals stretch their expiry over
// several TTLs of the leases that are renewed meanwhile. No lease expires early. Every acknowledged renewal
// keeps its lease, also if it rescues one that is overdue.
func TestRenewalsSurviveMassExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl, shortTTL, renewers = 30, 2, 20
		n := int64(100_000)
		if testing.Short() {
			n = 10_000
		}
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		began := time.Now()
		nd.grantWithKeys(t, "mass", 1, n, ttl)

		time.Sleep(time.Until(began.Add(ttl*time.Second - time.Millisecond)))
		if got := nd.count(t, "mass/", "mass0"); got != n {
			t.Fatalf("%d of %d keys are left before the first deadline", got, n)
		}
		nd.grantWithKeys(t, "short", n+1, n+renewers, shortTTL)
		const expiry = 3 * shortTTL * time.Second
		nd.slowProposals.Store(int64(expiry) / (n / maxExpirePerCommand))

		var wg sync.WaitGroup
		var rescued, refused atomic.Int64
		for i := range int64(renewers) {
			wg.Go(func() {
				for round := range int64(20) {
					time.Sleep(shortTTL * time.Second / 4)
					if got, err := nd.data.Renew(t.Context(), 0, n+1+i); err != nil || got != shortTTL {
						t.Errorf("renewal %d of a short lease: TTL %d, %v", round, got, err)
					}
				}
			})
			wg.Go(func() {
				time.Sleep(expiry / 2)
				switch got, err := nd.data.Renew(t.Context(), 0, n-i*n/renewers); {
				case err != nil:
					t.Error(err)
				case got > 0:
					rescued.Add(1)
				default:
					refused.Add(1)
				}
			})
		}
		wg.Wait()
		if rescued.Load() == 0 || refused.Load() == 0 {
			t.Fatalf("the renewals did not overlap the expiry: %d succeeded and %d failed", rescued.Load(), refused.Load())
		}
		if got := nd.count(t, "mass/", "mass0"); got != rescued.Load() {
			t.Errorf("%d keys are left, but %d overdue leases were renewed", got, rescued.Load())
		}
		if got := nd.count(t, "short/", "short0"); got != renewers {
			t.Errorf("%d of %d renewed leases are left", got, renewers)
		}
	})
}

// grantWithKeys concurrently grants the leases from first to last, with one key each under dir.
func (nd *testNode) grantWithKeys(t *testing.T, dir string, first, last, ttl int64) {
	t.Helper()
	const clients = 1000
	var g errgroup.Group
	for client := range int64(clients) {
		g.Go(func() error {
			for id := first + client; id <= last; id += clients {
				if _, err := WriteOne(t.Context(), nd.data, nil, KindLeaseGrant, &pb.LeaseGrantRequest{ID: id, TTL: ttl}); err != nil {
					return err
				}
				if _, err := WriteOne(t.Context(), nd.data, nil, KindPut, &pb.PutRequest{Key: fmt.Appendf(nil, "%s/%d", dir, id), Lease: id}); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}

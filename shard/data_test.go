package shard

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

// These tests use fake time, so waiting is free and time bounds are exact.

func (nd *testNode) put(tb testing.TB, key string, id int64) int64 {
	tb.Helper()
	r, err := WriteOne(tb.Context(), nd.data, nil, KindPut, &pb.PutRequest{Key: []byte(key), Value: []byte("v"), Lease: id})
	if err != nil {
		tb.Fatalf("put %s: %v", key, err)
	}
	return r.(*pb.PutResponse).Header.Revision
}

func (nd *testNode) grant(tb testing.TB, id, ttl int64) {
	tb.Helper()
	if _, err := WriteOne(tb.Context(), nd.data, nil, KindLeaseGrant, &pb.LeaseGrantRequest{ID: id, TTL: ttl}); err != nil {
		tb.Fatalf("grant %d: %v", id, err)
	}
}

// count returns how many keys the node's newest state has under a prefix.
func (nd *testNode) count(tb testing.TB, key, end string) int64 {
	tb.Helper()
	v := nd.data.Store().View()
	defer v.Close()
	r, err := v.Range(tb.Context(), &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end), CountOnly: true})
	if err != nil {
		tb.Fatal(err)
	}
	return r.Count
}

// gone waits until a key is gone and returns how long that took.
func (nd *testNode) gone(tb testing.TB, key string) time.Duration {
	tb.Helper()
	start := time.Now()
	for nd.count(tb, key, "") > 0 {
		if time.Since(start) > 10*time.Minute {
			tb.Fatalf("%s does not go", key)
		}
		time.Sleep(time.Millisecond)
	}
	return time.Since(start)
}

// latest bounds how long a lease may outlive its TTL: a tick to notice the expiry, one for earlier proposals, and an
// election after a leader's failure.
const latest = 2 * raft.LeadershipTick

func TestLeaseEndsAfterItsTTLAndNotBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		for _, ttl := range []int64{2, 5, 60} {
			nd.grant(t, ttl, ttl)
			nd.put(t, "k", ttl)
			took := nd.gone(t, "k")
			if want := time.Duration(ttl) * time.Second; took < want-time.Millisecond || took > want+latest {
				t.Errorf("TTL %v: gone after %v", want, took)
			}
			if _, ok := nd.data.leases.Get(ttl); ok {
				t.Errorf("lease %d is still there", ttl)
			}
		}
	})
}

func TestRenewedLeaseLives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		nd.grant(t, 1, 5)
		nd.put(t, "k", 1)
		for range 20 {
			time.Sleep(4 * time.Second)
			if ttl, err := nd.data.Renew(t.Context(), 0, 1); err != nil || ttl != 5 {
				t.Fatalf("renew: %d, %v", ttl, err)
			}
		}
		if took := nd.gone(t, "k"); took < 5*time.Second-time.Millisecond {
			t.Errorf("gone %v after the last renewal", took)
		}
		if ttl, err := nd.data.Renew(t.Context(), 0, 1); err != nil || ttl != 0 {
			t.Errorf("renew after the end: %d, %v", ttl, err)
		}
	})
}

// If a renewal that races with expiry succeeds, the lease's keys still exist.
func TestRenewalAgainstExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3)
		defer c.close()
		nd, _ := c.leader(0)
		for round := range int64(40) {
			nd.grant(t, 100+round, 2)
			nd.put(t, "k", 100+round)
			time.Sleep(2*time.Second - 5*time.Millisecond)
			for range 200 {
				ttl, err := nd.data.Renew(t.Context(), 0, 100+round)
				if err != nil {
					t.Fatal(err)
				}
				there := nd.count(t, "k", "") == 1
				if ttl > 0 && !there {
					t.Fatalf("round %d: renewed, and the key is gone", round)
				}
				if ttl > 0 || !there {
					break
				}
				time.Sleep(5 * time.Millisecond)
			}
			if _, err := WriteOne(t.Context(), nd.data, nil, KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: 100 + round}); err != nil && !errors.Is(err, lease.ErrNotFound) {
				t.Fatal(err)
			}
		}
	})
}

// A new leader gives a renewed lease its full TTL, and an idle one its checkpointed TTL. So leader changes do not keep
// abandoned leases alive.
func TestLeasesOverFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3)
		defer c.close()
		a, term := c.leader(0)
		a.grant(t, 1, 10)
		a.grant(t, 2, 10)
		a.put(t, "living", 1)
		a.put(t, "dead", 2)
		start := time.Now()
		for range 4 {
			time.Sleep(2 * time.Second)
			if _, err := a.data.Renew(t.Context(), 0, 1); err != nil {
				t.Fatal(err)
			}
		}
		c.net.isolate(c.addr(a.id))
		b, _ := c.leader(term)
		began := time.Now()
		b.gone(t, "dead")
		if took := time.Since(start); took < 10*time.Second-time.Millisecond || took > 16*time.Second {
			t.Errorf("the silent lease ended after %v", took)
		}
		b.gone(t, "living")
		if took := time.Since(began); took < 10*time.Second-50*time.Millisecond || took > 10*time.Second+latest+50*time.Millisecond {
			t.Errorf("the renewed lease ended %v after the new leader began", took)
		}
		c.net.heal()
		for a.data.Store().Rev() < b.data.Store().Rev() {
			time.Sleep(time.Millisecond)
		}
		if n := a.count(t, "a", "z"); n != 0 {
			t.Errorf("%d keys at the deposed leader", n)
		}
	})
}

// An abandoned lease expires however often the leader changes.
func TestTransfersDoNotKeepADeadLeaseAlive(t *testing.T) {
	for _, every := range []time.Duration{10 * time.Second, 35 * time.Second} {
		t.Run(every.String(), func(t *testing.T) { transfersAndADeadLease(t, every) })
	}
}

func transfersAndADeadLease(t *testing.T, every time.Duration) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3)
		defer c.close()
		nd, term := c.leader(0)
		nd.grant(t, 1, 60)
		nd.put(t, "k", 1)
		start := time.Now()
		for time.Since(start) < 5*time.Minute && nd.count(t, "k", "") > 0 {
			time.Sleep(every)
			to := c.other(nd)
			c.handOver(to)
			c.leaderAmong(term, to)
			nd, term = to, to.r.Serving()
		}
		if took := time.Since(start); took < time.Minute || took > 2*time.Minute {
			t.Errorf("a lease of 60 s that nobody renews ended after %v", took)
		}
	})
}

// Leases that expire together share a few entries, and each gets its own revision.
func TestManyLeasesEndTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		n := int64(5000)
		if testing.Short() {
			n = 1000
		}
		for id := int64(1); id <= n; id++ {
			nd.grant(t, id, 600)
			nd.put(t, fmt.Sprintf("k/%d", id), id)
		}
		before := nd.data.Store().Rev()
		index := nd.r.Applied()
		for nd.count(t, "k/", "k0") > 0 {
			time.Sleep(100 * time.Millisecond)
		}
		if revs := nd.data.Store().Rev() - before; revs != n {
			t.Errorf("%d revisions for the ends of %d leases", revs, n)
		}
		if entries := nd.r.Applied() - index; entries > 100 {
			t.Errorf("%d entries for the ends of %d leases", entries, n)
		}
	})
}

// A follower that missed compacted log entries gets keys, history and leases from a snapshot.
func TestDataComesWithASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newForgetfulCluster(t, 3)
		defer c.close()
		a, _ := c.leader(0)
		f := c.other(a)
		c.net.isolate(c.addr(f.id))
		a.grant(t, 7, 1000)
		for i := range 200 {
			a.put(t, fmt.Sprintf("k/%03d", i), 7)
		}
		a.put(t, "k/000", 0)
		a.put(t, "last", 0)
		time.Sleep(time.Second + 2*raft.LeadershipTick) // the log is compacted after five election timeouts of silence
		c.net.heal()
		for f.data.Store().Rev() < a.data.Store().Rev() {
			time.Sleep(time.Millisecond)
		}
		if f.recovered() == 0 {
			t.Fatal("the follower got no snapshot; the run shows nothing")
		}
		compareReplicas(t, a, f)
		if keys := f.data.leases.Keys(7); len(keys) != 199 {
			t.Errorf("%d keys on the lease, want 199", len(keys))
		}
		c.handOver(f)
		c.leaderAmong(0, f)
		if _, err := WriteOne(t.Context(), f.data, nil, KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: 7}); err != nil {
			t.Fatal(err)
		}
		if n := f.count(t, "k/", "k0"); n != 1 {
			t.Errorf("%d keys after the revocation, want 1", n)
		}
	})
}

// A replica also runs physical compaction if it learns the compaction revision only from a snapshot.
func TestCompactionComesWithASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newForgetfulCluster(t, 3)
		defer c.close()
		a, _ := c.leader(0)
		f := c.other(a)
		c.net.isolate(c.addr(f.id))
		var rev int64
		for range 200 {
			rev = a.put(t, "k", 0)
		}
		// Pause the leader's physical compaction, so that the snapshot contains compacted versions.
		a.data.physicalCompactor.mu.Lock()
		a.data.physicalCompactor.running = true
		a.data.physicalCompactor.mu.Unlock()
		if _, err := WriteOne(t.Context(), a.data, nil, KindCompact, &pb.CompactionRequest{Revision: rev}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		a.put(t, "last", 0)
		time.Sleep(time.Second + 2*raft.LeadershipTick) // the log is compacted after five election timeouts of silence
		c.net.heal()
		for f.data.Store().Rev() < a.data.Store().Rev() {
			time.Sleep(time.Millisecond)
		}
		if f.recovered() == 0 || f.data.Store().Compacted() != rev {
			t.Fatal("the follower got no snapshot with a compaction; the run shows nothing")
		}
		if err := f.data.AwaitPhysicalCompaction(ctx, rev); err != nil {
			t.Errorf("sweep of the follower: %v", err)
		}
	})
}

// Physical compaction resumes after a reload that did not replace the state.
func TestPhysicalCompactionGoesOnAfterReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		nd.put(t, "k", 0)
		nd.r.Between(func() {
			nd.data.BeginReload()
			if err := nd.data.Reload(); err != nil {
				t.Error(err)
			}
		})
		rev := nd.put(t, "k", 0)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := WriteOne(ctx, nd.data, nil, KindCompact, &pb.CompactionRequest{Revision: rev}); err != nil {
			t.Fatal(err)
		}
		if err := nd.data.AwaitPhysicalCompaction(ctx, rev); err != nil {
			t.Errorf("the sweep stands still: %v", err)
		}
	})
}

// compareReplicas compares what two nodes hold at the newest revision.
func compareReplicas(t *testing.T, a, b *testNode) {
	t.Helper()
	hash := func(nd *testNode) (uint32, int64) {
		v := nd.data.Store().View()
		defer v.Close()
		sum, _, rev, err := v.HashKV(0)
		if err != nil {
			t.Fatal(err)
		}
		return sum, rev
	}
	sumA, revA := hash(a)
	sumB, revB := hash(b)
	if sumA != sumB || revA != revB {
		t.Errorf("replicas differ: %08x at %d and %08x at %d", sumA, revA, sumB, revB)
	}
	if a.data.leases.Granted() != b.data.leases.Granted() {
		t.Errorf("grants differ: %d and %d", a.data.leases.Granted(), b.data.leases.Granted())
	}
}

func TestGrantsAreAtomic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		nd.grant(t, 1, 100)
		for name, second := range map[string]int64{"a taken ID": 1, "the same ID twice": 2} {
			_, err := WriteOne(t.Context(), nd.data, nil, KindLeaseGrants, &lockcmd.Grants{Leases: []*lockcmd.Lease{{Id: 2, Ttl: 5}, {Id: second, Ttl: 5}}})
			if !errors.Is(err, lease.ErrExists) || nd.data.leases.Len() != 1 {
				t.Errorf("%s: %v, with %d leases", name, err, nd.data.leases.Len())
			}
		}
	})
}

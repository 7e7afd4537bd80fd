package lockmetrics

import (
	"testing"
	"testing/synctest"
	"time"
)

// nodes returns the metrics of a gateway without replicas, a node with the locks' shard and one with the
// leases' shard, and a function that lets them exchange batches.
func nodes(t *testing.T) (gateway, holder, home *Metrics, exchange func()) {
	t.Helper()
	all := map[uint64]*Metrics{1: New(), 2: New(), 3: New()}
	exchange = func() {
		for id := uint64(1); id <= 3; id++ {
			route := func(string) uint64 {
				if id == 2 {
					return 0
				}
				return 2
			}
			for to, batch := range all[id].flush([]uint64{id%3 + 1, (id+1)%3 + 1}, route) {
				if _, err := all[to].receive(t.Context(), batch); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	exchange()
	return all[1], all[2], all[3], exchange
}

func TestHoldsOnRemoteShardsAreMeasuredOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gateway, holder, _, exchange := nodes(t)
		for token := int64(10); token < 16; token += 2 { // three holds that end before the batch arrives
			gateway.Held(1, "a/1", token)
			time.Sleep(125 * time.Millisecond)
			gateway.Held(1, "a/1", token)
			time.Sleep(125 * time.Millisecond)
			holder.KeyDetached(1, []byte("a/1"), token+1)
			time.Sleep(50 * time.Millisecond)
		}
		gateway.Held(1, "a/1", 16)
		exchange()
		want(t, holder, 3, 0.75, 0)
		gateway.Held(1, "a/1", 16)
		time.Sleep(10 * time.Second)
		holder.KeyDetached(1, []byte("a/1"), 17)
		exchange()
		want(t, holder, 4, 10.75, 0)
		want(t, gateway, 0, 0, 0)
	})
}

func TestExpiriesOnRemoteShardsAreCountedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gateway, holder, home, exchange := nodes(t)
		gateway.Held(1, "released/1", 10)
		gateway.Held(1, "old/1", 11)
		exchange()
		holder.KeyDetached(1, []byte("released/1"), 12)
		time.Sleep(time.Second)
		gateway.Held(1, "new/1", 13)
		home.LeaseExpired(1, true)
		gateway.LeaseExpired(1, true) // another replica of the lease's shard
		holder.KeyDetached(1, []byte("old/1"), 14)
		holder.KeyDetached(1, []byte("new/1"), 14)
		time.Sleep(time.Second)
		exchange()
		exchange()
		want(t, holder, 3, 1, 2)
		want(t, gateway, 0, 0, 0)
		want(t, home, 0, 0, 0)
	})
}

func TestRemoteHoldsAreBounded(t *testing.T) {
	gateway, holder, _, _ := nodes(t)
	for lease := range int64(2 * maxRound) {
		gateway.Held(lease, "a/1", 1)
		holder.KeyDetached(lease, []byte("a/1"), 2)
	}
	if waiting, ends := len(gateway.partial.outbox), len(holder.partial.rounds[0].ends); waiting > maxOutbox/holdOverhead || ends != maxRound {
		t.Errorf("%d holds wait, and %d ends are remembered", waiting, ends)
	}
}

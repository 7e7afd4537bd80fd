package lockmetrics

import (
	"testing"
	"testing/synctest"
	"time"
)

// nodes returns the metrics of a gateway without replicas and of a node with the locks' shard, and a function
// that lets them exchange batches.
func nodes(t *testing.T) (gateway, holder *Metrics, exchange func()) {
	t.Helper()
	all := map[uint64]*Metrics{1: New(), 2: New()}
	exchange = func() {
		for id := uint64(1); id <= 2; id++ {
			route := func(string) uint64 {
				if id == 2 {
					return 0
				}
				return 2
			}
			for to, batch := range all[id].flush(route) {
				if _, err := all[to].receive(t.Context(), batch); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	exchange()
	return all[1], all[2], exchange
}

func TestHoldsOnRemoteShardsAreMeasuredOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gateway, holder, exchange := nodes(t)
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
		want(t, holder, 3, 0.75)
		gateway.Held(1, "a/1", 16)
		time.Sleep(10 * time.Second)
		holder.KeyDetached(1, []byte("a/1"), 17)
		exchange()
		want(t, holder, 4, 10.75)
		want(t, gateway, 0, 0)
	})
}

func TestRemoteHoldsAreBounded(t *testing.T) {
	gateway, holder, _ := nodes(t)
	for lease := range int64(2 * maxRound) {
		gateway.Held(lease, "a/1", 1)
		holder.KeyDetached(lease, []byte("a/1"), 2)
	}
	if waiting, ends := len(gateway.partial.outbox), len(holder.partial.rounds[0].ends); waiting > maxOutbox/holdOverhead || ends != maxRound {
		t.Errorf("%d holds wait, and %d ends are remembered", waiting, ends)
	}
}

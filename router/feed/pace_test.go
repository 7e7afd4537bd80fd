package feed

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
)

// While all history reads of the provider wait, its feeds deliver live events and report no false progress.
func TestResumingWatchersDelayNoLiveWatcher(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		const puts = 100
		for range puts {
			r.put("old", 1000)
		}
		busy, finish := r.node.NewFeed(), make(chan struct{})
		defer busy.Close()
		busy.Schedule(func(bool) (int, bool) {
			<-finish
			return 0, true
		})
		live, resuming := r.watch("live"), r.feed.NewGroup(func() {})
		for id := range int64(200) {
			resuming.Add(id, mvcc.WatchOptions{Key: []byte("old"), Start: 1})
		}
		synctest.Wait()
		r.put("live", 1)
		r.hears(live, 1, 1)
		if resuming.Await(2) {
			t.Error("history was read on the path of live events")
		}
		for id := range int64(199) {
			resuming.Remove(id)
		}
		synctest.Wait()
		close(finish)
		r.hears(resuming, 1, puts)
		if sent := r.sent.Load(); sent > 2*puts*1000 {
			t.Errorf("%d bytes were sent for one remaining watcher", sent)
		}
	})
}

func TestRefusedBatchesLeaveNoGap(t *testing.T) {
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(testenv.Seed(t), 2))
	draw := func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return random.IntN(n)
	}
	withRig(t, func() bool { return draw(20) == 0 }, func(r *rig) {
		const puts, limit = 200, 128 << 10
		budgets := budget.NewSet(budget.Limits{Events: limit})
		stream, wake := delivery.NewNode(budgets).NewStream(r.t.Context(), nil), make(chan struct{}, 1)
		g := r.feed.NewGroup(func() {
			select {
			case wake <- struct{}{}:
			default:
			}
		})
		g.Pace(stream, nil)
		var got [3]int64
		for id := range got {
			g.Add(int64(id), mvcc.WatchOptions{Key: []byte("a"), Start: 1})
		}
		wantUsed := func(most int64) {
			for _, u := range budgets.Snapshot() {
				if u.Used > most {
					t.Errorf("in use: %+v", u)
				}
			}
		}
		for range puts {
			r.put("a", 1<<draw(17))
			time.Sleep(time.Millisecond)
		}
		wantUsed(limit)
		for got != [3]int64{puts, puts, puts} {
			b, ok, _ := g.Poll()
			for _, e := range b.Events {
				if got[b.ID]++; e.Kv.Version != got[b.ID] {
					r.t.Fatalf("got version %d, want %d", e.Kv.Version, got[b.ID])
				}
			}
			if stream.Settle(); !ok {
				<-wake
			}
		}
		g.Close()
		stream.Close()
		wantUsed(0)
	})
}

// A merged watcher takes one batch and then waits for another shard. That shard's step must not wait for a
// reservation whose batch nobody polls.
func TestUnpolledWatcherReservesNothing(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		budgets := budget.NewSet(budget.Limits{Events: 128 << 10})
		stream, g := delivery.NewNode(budgets).NewStream(r.t.Context(), nil), r.feed.NewGroup(func() {})
		defer stream.Close()
		defer g.Close()
		g.Pace(stream, nil)
		g.Add(1, mvcc.WatchOptions{Key: []byte("a"), Start: 1})
		for _, size := range []int{1, 256 << 10} {
			r.put("a", size)
			synctest.Wait()
		}
		r.hears(g, 1, 1)
		synctest.Wait()
		if used := budgets.Events.Usage().Used; used != 0 {
			t.Errorf("%d bytes are reserved", used)
		}
		r.hears(g, 2, 2)
	})
}

// The same holds for a step that was scheduled before the watcher found room and was refused again.
func TestOutdatedStepReservesNothing(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		const limit = 16 << 20
		budgets := budget.NewSet(budget.Limits{Events: limit})
		stream, g := delivery.NewNode(budgets).NewStream(r.t.Context(), nil), r.feed.NewGroup(func() {})
		defer stream.Close()
		defer g.Close()
		finish := make(chan struct{})
		stream.Schedule(func(bool) (int, bool) {
			<-finish
			return 0, true
		})
		g.Pace(stream, nil)
		g.Add(1, mvcc.WatchOptions{Key: []byte("a"), Start: 1})
		refuse := func() {
			stream.Charge(limit, limit)
			r.put("a", 2*delivery.SmallBytes)
			synctest.Wait()
		}
		refuse()
		g.Poll() // schedules the step
		stream.Charge(-limit, -limit)
		stream.Settle()
		r.hears(g, 1, 1)
		refuse()
		close(finish)
		synctest.Wait()
		if used := budgets.Events.Usage().Used; used != 0 {
			t.Errorf("%d bytes are reserved", used)
		}
		r.hears(g, 2, 2)
	})
}

// A step stops waiting for memory when its watcher no longer needs it, so the stream's later steps run.
func TestNeedlessStepDelaysNoOther(t *testing.T) {
	const limit = 16 << 20
	for _, name := range []string{"local removed", "remote removed", "remote reopened"} {
		withRig(t, nil, func(r *rig) {
			budgets := budget.NewSet(budget.Limits{Events: limit})
			full, _ := budgets.Events.TryAcquire(r.t.Context(), limit)
			defer full.Release()
			stream := delivery.NewNode(budgets).NewStream(r.t.Context(), nil)
			defer stream.Close()
			stream.Charge(limit, limit)
			local, remote := r.store.NewGroup(), r.feed.NewGroup(func() {})
			defer local.Close()
			defer remote.Close()
			local.Pace(stream, &r.cache)
			remote.Pace(stream, nil)
			add, poll, remove := remote.Add, remote.Poll, remote.Remove
			if name == "local removed" {
				add, poll, remove = local.Add, local.Poll, local.Remove
			}
			r.put("a", 2*delivery.SmallBytes)
			add(1, mvcc.WatchOptions{Key: []byte("a"), Start: 1})
			synctest.Wait()
			poll()
			ran := make(chan struct{}, 1)
			stream.Schedule(func(bool) (int, bool) {
				ran <- struct{}{}
				return 0, true
			})
			if synctest.Wait(); len(ran) > 0 {
				t.Errorf("%s: the first step did not wait", name)
			}
			if name == "remote reopened" {
				stream.Charge(-limit, -limit)
				stream.Settle()
				poll()
			} else {
				remove(1)
			}
			if synctest.Wait(); len(ran) == 0 {
				t.Errorf("%s: the next step still waits", name)
			}
		})
	}
}

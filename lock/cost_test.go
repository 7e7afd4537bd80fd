package lock

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestCycleIsTwoCommandsOnOneShard(t *testing.T) {
	for _, m := range []shardmap.Map{whole, shardmap.FirstMap([][]byte{{'g'}, {'n'}, {'t'}})} {
		run(t, m, func(e *env) {
			for _, r := range []*Request{ask("a"), ask(""), delayed("a"), {Name: "l", Client: "a", TTL: time.Minute}} {
				before := e.logs()
				commands := e.applied.Load()
				e.release(e.take(r))
				after := e.logs()
				maps.DeleteFunc(after, func(id, index uint64) bool { return index == before[id] })
				if n := e.applied.Load() - commands; n != 2 || len(after) != 1 {
					t.Errorf("%+v: %d commands on %d shards", r, n, len(after))
				}
				if n := e.reads.Load() + e.proofs.Load() + e.renewals.Load(); n > 0 {
					t.Errorf("%+v: %d other round trips", r, n)
				}
				e.empty()
			}
		})
	}
}

// logs returns the applied index of each shard.
func (e *env) logs() map[uint64]uint64 {
	indexes := map[uint64]uint64{}
	for id, d := range e.shards {
		indexes[id] = d.Replica().Applied()
	}
	return indexes
}

func TestRefusedTryLockWritesNothing(t *testing.T) {
	runAll(t, func(e *env) {
		e.take(ask("a"))
		before, try := e.logs(), &Request{Name: "l", Client: "b", TTL: time.Minute}
		e.notGranted(try)
		if _, err := e.AcquireAll(e.ctx(), []string{"free", "l"}, try); err == nil {
			e.t.Error("a held lock was granted")
		}
		if after := e.logs(); !maps.Equal(before, after) {
			e.t.Errorf("the logs went from %v to %v", before, after)
		}
	})
}

// Try-locks that race for a free lock fill it exactly, and the losers never appear in the queue.
func TestRacingTryLocks(t *testing.T) {
	for want, kind := range map[int]Request{1: {}, 3: {Permits: 2, Of: 7}, 16: {Mode: Shared}} {
		runAll(t, func(e *env) {
			w := e.watch(0)
			defer w.cancel()
			var granted atomic.Int64
			var pollers sync.WaitGroup
			for i := range 16 {
				pollers.Go(func() {
					r := kind
					r.Name, r.Client, r.TTL = "l", fmt.Sprint(i), time.Minute
					if _, err := e.Acquire(e.ctx(), &r); err == nil {
						granted.Add(1)
					} else if _, ok := errors.AsType[*NotGrantedError](err); !ok {
						e.t.Error(err)
					}
				})
			}
			pollers.Wait()
			if told := w.heard(); int(granted.Load()) != want || len(told) != 2*want || e.leases() != want {
				e.t.Errorf("%d grants, want %d; %d leases; events %q", granted.Load(), want, e.leases(), told)
			}
		})
	}
}

func TestHoldsAreLimited(t *testing.T) {
	run(t, whole, func(e *env) {
		acquire := func(client, id string) error {
			_, err := e.Acquire(e.ctx(), &Request{Name: client, Client: client, ID: id, TTL: time.Hour})
			return err
		}
		var large error
		for i := range MaxHolds {
			check(t, acquire("a", fmt.Sprint(i)))
			if large == nil {
				large = acquire("b", fmt.Sprint(i, strings.Repeat("<", 250)))
			}
		}
		if err := acquire("a", "one more"); !errors.Is(err, ErrTooManyHolds) || !errors.Is(large, ErrTooManyHolds) {
			t.Errorf("by count: %v; by bytes: %v", err, large)
		}
		check(t, acquire("a", "0")) // a retry
	})
}

func TestWaitersAreLimited(t *testing.T) {
	run(t, whole, func(e *env) {
		e.waiting.TryAcquire(e.ctx(), MaxWaiters*3/4-1)
		held, last := e.take(ask("a")), e.acquire(ask("b"))
		e.refused(e.acquire(ask("c")), ErrTooManyWaiters)
		e.queued("l", 2)
		e.take(&Request{Name: "free", TTL: time.Minute, Wait: time.Minute})
		e.release(held)
		e.granted(last)
		e.waits(e.acquire(ask("c")))
	})
}

// Pages are in the order of names, which differs from that of keys, and read little more than they list.
func TestListPagesByName(t *testing.T) {
	runBoth(t, func(e *env) {
		random := rand.New(rand.NewPCG(testenv.Seed(e.t), 0))
		holders := map[string]int{}
		for range 400 {
			name := []byte{'l'}
			for range random.IntN(6) {
				name = append(name, "-/4z"[random.IntN(4)])
			}
			if holders[string(name)] < 2 {
				holders[string(name)]++
				_, err := e.Acquire(e.ctx(), &Request{Name: string(name), Mode: Shared, TTL: time.Hour})
				check(e.t, err)
			}
		}
		var got, want []string
		for _, name := range slices.Sorted(maps.Keys(holders)) {
			want = append(want, fmt.Sprint(name, " ", holders[name], "+0"))
		}
		for r := (ListRequest{Limit: 3}); ; {
			e.keysRead.Store(0)
			page, err := e.List(e.ctx(), &r)
			check(e.t, err)
			if n := e.keysRead.Load(); n > 40 {
				e.t.Errorf("the page from %q read %d keys", r.Cursor, n)
			}
			got = append(got, page.names()...)
			if r.Cursor = page.Cursor; r.Cursor == "" {
				break
			}
		}
		if !slices.Equal(got, want) {
			e.t.Errorf("got %q, want %q", got, want)
		}
	})
}

// Pages by waiters rank every queue whole, although the keys of nested names lie between its keys.
func TestListPagesByWaiters(t *testing.T) {
	runBoth(t, func(e *env) {
		random := rand.New(rand.NewPCG(testenv.Seed(e.t), 0))
		leases := []int64{0x1, 0x3, 0x5, 0xa}
		e.grant(leases...)
		queues := map[string]map[int64]bool{}
		for range 300 {
			name := "l"
			for range random.IntN(4) {
				name += []string{"-", "/", "/4", "/z"}[random.IntN(4)]
			}
			lease := leases[random.IntN(len(leases))]
			_, err := direct.To(e.router).Put(e.ctx(), &pb.PutRequest{Key: fmt.Appendf(nil, "%s/%x", name, lease), Lease: lease})
			check(e.t, err)
			if queues[name] == nil {
				queues[name] = map[int64]bool{}
			}
			queues[name][lease] = true
		}
		names := slices.Sorted(maps.Keys(queues))
		slices.SortStableFunc(names, func(a, b string) int { return len(queues[b]) - len(queues[a]) })
		var want []string
		for _, name := range names {
			want = append(want, fmt.Sprint(name, " 1+", len(queues[name])-1))
		}
		if got := e.listAll(ListRequest{Limit: 3, Order: ByWaiters}); !slices.Equal(got, want) {
			e.t.Errorf("got %q, want %q", got, want)
		}
	})
}

package lock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

const longQueue = 200

// readsAtMost fails the test if more than perEntry keys were read for each entry of a long queue, and restarts the count.
func (e *env) readsAtMost(perEntry int64, what string) {
	e.t.Helper()
	if n := e.keysRead.Swap(0); n > perEntry*longQueue {
		e.t.Errorf("%d %s read %d keys", longQueue, what, n)
	}
}

func (e *env) takeShared(n int, wait time.Duration) (grants []*Grant) {
	e.t.Helper()
	for range n {
		g, err := e.Acquire(e.ctx(), &Request{Name: "l", Mode: Shared, TTL: time.Hour, Wait: wait})
		check(e.t, err)
		grants = append(grants, g)
	}
	return grants
}

func TestTimeoutsDoNotReadTheQueue(t *testing.T) {
	runBoth(t, func(e *env) {
		held := e.take(ask("holder"))
		var waiters sync.WaitGroup
		var moves atomic.Int64
		for i := range longQueue {
			waiters.Go(func() {
				r := ask(fmt.Sprint(i))
				r.Wait, r.Moved = time.Second, func(_ string, p Position) {
					if p.Before == longQueue {
						moves.Add(1)
					}
				}
				_, err := e.Acquire(e.ctx(), r)
				if not, ok := errors.AsType[*NotGrantedError](err); !ok || not.Position < 1 || not.Queue.Holders()[0].Token != held.Token {
					e.t.Errorf("waiter %d: %+v", i, err)
				}
			})
		}
		waiters.Wait()
		e.readsAtMost(20, "timeouts")
		e.queued("l", 1)
		if moves.Load() != 1 {
			e.t.Error("the last waiter was not told its position")
		}
	})
}

func TestSharedHoldersDoNotReadTheQueue(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Minute} {
		runBoth(t, func(e *env) {
			grants := e.takeShared(longQueue, wait)
			e.readsAtMost(2, "acquires")
			for _, g := range grants {
				_, err := e.Renew(e.ctx(), "l", "", g.Token, 0)
				check(e.t, err)
				if valid, holders, err := e.Validate(e.ctx(), "l", g.Token); !valid || holders.Count != longQueue {
					e.t.Fatalf("valid %v with %d holders: %v", valid, holders.Count, err)
				}
				if not := e.notGranted(&Request{Name: "l", TTL: time.Hour}); not.Position != longQueue || not.HolderCount != longQueue {
					e.t.Fatalf("refused at position %d", not.Position)
				}
			}
			e.readsAtMost(0, "renewals, validations and try-locks")
			time.Sleep(idleTime + time.Second)
			if e.tracksLong(queueID{prefix: "l/"}) {
				e.t.Error("the idle tracker has not ended")
			}
		})
	}
}

func TestLockRPCTimeoutsDoNotReadTheQueue(t *testing.T) {
	run(t, whole, func(e *env) {
		e.takeShared(longQueue, 0)
		e.keysRead.Store(0)
		for range longQueue {
			ctx, cancel := context.WithTimeout(e.ctx(), 20*time.Millisecond)
			_, err := e.Lock(ctx, []byte("l"), 0)
			if cancel(); !errors.Is(err, context.DeadlineExceeded) {
				e.t.Fatal(err)
			}
		}
		e.readsAtMost(2, "timeouts")
	})
}

// After each random write, including forged entries, a query must agree with a read of the whole queue.
func TestQueriesAgreeWithTheStore(t *testing.T) {
	runBoth(t, func(e *env) {
		random := rand.New(rand.NewPCG(testenv.Seed(e.t), 0))
		e.grant(1)
		kinds := []Entry{{Mode: Shared}, {Permits: 2, Of: 9}, {Mode: Exclusive}, {Mode: Exclusive, Auxiliary: true}, {Permits: -3, Of: 9}}
		for step := range 800 {
			key, value := fmt.Appendf(nil, "l/%d", 10+random.IntN(50)), kinds[step/400]
			if random.IntN(15) == 0 {
				value = kinds[random.IntN(len(kinds))]
			}
			value.Metadata = fmt.Sprint(step)
			op := putOp(&pb.PutRequest{Key: key, Value: value.Value(), Lease: min(random.Int64N(20), 1)})
			if random.IntN(5) < 2 {
				op = deleteOp(key)
			}
			_, err := direct.To(e.router).Txn(e.ctx(), &pb.TxnRequest{Success: []*pb.RequestOp{op}})
			check(e.t, err)
			var got Queue
			var holders int
			positions := map[string]int{}
			check(e.t, e.query(e.ctx(), query{name: "l", renewal: step%2 == 0, visit: func(x *index) {
				refusal := x.refusal("l", 0)
				got, holders = refusal.Queue, refusal.HolderCount
				for _, p := range x.entries.Items() {
					positions[p.Key] = x.ahead(p.EntryRef)
				}
			}}))
			want, err := e.Get(e.ctx(), "l")
			check(e.t, err)
			same := len(positions) == len(want.Entries) && holders == len(want.Holders()) &&
				reflect.DeepEqual(got.Entries, want.Holders()[:min(holders, maxListedHolders)]) && reflect.DeepEqual(got.Delayed, want.Delayed)
			for _, p := range want.Entries {
				same = same && positions[p.Key] == p.Position
			}
			if !same {
				e.t.Fatalf("step %d: got %+v with positions %v, want %+v", step, got, positions, want)
			}
		}
	})
}

// stalledNode has watchers that deliver nothing.
type stalledNode struct{ Keyspace }

type stalledWatchers struct{ router.Watchers }

func (n stalledNode) NewWatchGroup() router.Watchers {
	return stalledWatchers{n.Keyspace.NewWatchGroup()}
}

func (stalledWatchers) Poll() (mvcc.WatchBatch, bool, error) { return mvcc.WatchBatch{}, false, nil }

func (stalledWatchers) Delivered(_, _ int64) bool { return false }

func TestQueriesBypassAStalledTracker(t *testing.T) {
	run(t, whole, func(e *env) {
		e.store = stalledNode{e.store}
		grants := e.takeShared(shortQueue+4, 0)
		e.release(grants[0])
		if valid, _, err := e.Validate(e.ctx(), "l", grants[0].Token); valid || err != nil {
			e.t.Errorf("a released lock: valid %v, %v", valid, err)
		}
		_, err := e.Renew(e.ctx(), "l", "", grants[len(grants)-1].Token, 0)
		check(e.t, err)
	})
}

func TestEventStreamsPayForTheirCopyOfTheQueue(t *testing.T) {
	run(t, whole, func(e *env) {
		node := delivery.NewNode(budget.NewSet(budget.Limits{Watchers: 40}))
		errStarted := errors.New("started")
		watch := func(want error) *delivery.Stream {
			stream := node.NewStream(e.ctx(), nil)
			if err := e.Watch(delivery.With(e.ctx(), stream), "l", 0, func(int64, []Event) error { return errStarted }); !errors.Is(err, want) {
				e.t.Errorf("got %v, want %v", err, want)
			}
			return stream
		}
		e.takeShared(20, 0)
		first := watch(errStarted)
		watch(budget.ErrExhausted).Close()
		first.Close()
		watch(errStarted).Close()
	})
}

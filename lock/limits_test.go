package lock

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/deadlock"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/router"
)

// apart has the lock "l" on one shard, and "z" on another, which these tests treat as dead.
var apart = shardmap.FirstMap([][]byte{[]byte("m")})

func TestWaitersPassThoseOfADeadShard(t *testing.T) {
	run(t, apart, func(e *env) {
		admitted := 0
		for e.admit(e.ctx(), e.waiting, "z") != nil {
			admitted++
		}
		if admitted != (MaxWaiters+shardReserve)*3/4 || e.admit(e.ctx(), e.waiting, "l", "z") != nil {
			e.t.Errorf("admitted %d waiters, or a lock set that needs the dead shard", admitted)
		}
		held, next := e.take(ask("a")), e.acquire(ask("b"))
		e.release(held)
		e.granted(next)
	})
}

func TestDeparturesPassThoseOfADeadShard(t *testing.T) {
	run(t, apart, func(e *env) {
		var stuck sync.WaitGroup
		defer stuck.Wait()
		for range maxLeaving {
			stuck.Go(func() {
				_ = e.depart(e.t.Context(), "z/1", func(ctx context.Context) error {
					<-ctx.Done()
					return ctx.Err()
				})
			})
		}
		synctest.Wait()
		e.take(ask("a"))
		impatient := ask("b")
		impatient.Wait = time.Second
		e.acquire(impatient)
		time.Sleep(2 * impatient.Wait)
		e.queued("l", 1)
	})
}

func TestWithdrawalsLeaveRoomForOthers(t *testing.T) {
	for name, of := range map[string]func(i int) (client, key string){
		"one client": func(i int) (string, string) { return "careless", fmt.Sprint("l/", i) },
		"one lock":   func(i int) (string, string) { return fmt.Sprint(i), fmt.Sprint("z/", i) },
	} {
		run(t, whole, func(e *env) {
			var stuck sync.WaitGroup
			defer stuck.Wait()
			held, waiter := e.take(ask("a")), e.acquire(ask("b"))
			for i := range 4 * maxLeaving {
				stuck.Go(func() {
					client, key := of(i)
					_ = e.depart(budget.WithClient(e.ctx(), budget.Client{Conn: client}), key, func(ctx context.Context) error {
						<-ctx.Done()
						return ctx.Err()
					})
				})
			}
			synctest.Wait()
			if waiter.cancel(); !waiter.answered() {
				e.t.Fatalf("the withdrawals of %s delay another client's", name)
			}
			e.release(held)
			e.empty()
		})
	}
}

// A burst of timeouts is refused, not failed, even if its withdrawals take longer than MaxDeparture together.
func TestTimeoutsOutlastSlowWithdrawals(t *testing.T) {
	run(t, whole, func(e *env) {
		e.take(&Request{Name: "l", TTL: time.Hour})
		e.store = slowCommands{e.store}
		var waiters sync.WaitGroup
		for range 2*maxLeaving + 1 {
			waiters.Go(func() {
				if _, err := e.Acquire(e.ctx(), &Request{Name: "l", TTL: time.Hour, Wait: time.Minute}); !isRefusal(err) {
					e.t.Errorf("got %v", err)
				}
			})
		}
		waiters.Wait()
		e.queued("l", 1)
	})
}

type slowCommands struct{ Keyspace }

func (s slowCommands) Write(ctx context.Context, b router.Batch) {
	if time.Sleep(MaxDeparture * 2 / 5); ctx.Err() == nil {
		s.Keyspace.Write(ctx, b)
	}
	b.Fail(ctx.Err())
}

func TestSharedTryLocksInFlightAreBounded(t *testing.T) {
	run(t, whole, func(e *env) {
		e.stuck.Store(true)
		var all []*acquiring
		for range 2 * maxTrying {
			all = append(all, e.acquire(&Request{Name: "l", Mode: Shared, TTL: time.Minute}))
		}
		if n := e.txns.Load(); n != maxTrying*3/4 {
			e.t.Errorf("%d commands are in flight", n)
		}
		e.stuck.Store(false)
		for _, a := range all {
			a.cancel()
		}
		time.Sleep(2 * MaxDeparture)
	})
}

// deadProofs never proves a key of the lock "z".
type deadProofs struct{ Keyspace }

func (n deadProofs) ReadAsServer(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	if q.Range.Key[0] == 'z' || ctx.Err() != nil {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return n.Keyspace.ReadAsServer(ctx, q)
}

func TestDeadlockProofsPassThoseOfADeadShard(t *testing.T) {
	run(t, apart, func(e *env) {
		e.store = deadProofs{e.store}
		put, err := direct.To(e.router).Put(e.t.Context(), &pb.PutRequest{Key: []byte("l/1")})
		check(e.t, err)
		waits := []deadlock.Wait{{Key: "l/1", Created: put.Header.Revision}}
		for i := range 100 * confirmConcurrency {
			waits = append(waits, deadlock.Wait{Key: fmt.Sprint("z/", i)})
		}
		if len(e.confirmEntries([]deadlock.Deadlock{{Proof: waits}})) != 1 {
			e.t.Error("the entry on the healthy shard was not proved")
		}
	})
}

func TestOneClientCannotTakeAllWaiters(t *testing.T) {
	run(t, whole, func(e *env) {
		flooding := budget.WithClient(e.ctx(), budget.Client{Conn: "flooding"})
		for _, limit := range []*budget.Budget{e.waiting, e.parked, e.retrying} {
			for more := true; more; {
				more = e.admit(flooding, limit, "z") != nil
			}
		}
		held := e.take(ask("a"))
		e.hangUp(keeping("b"))
		later := e.acquire(ask("c"))
		e.queued("l", 3)
		e.release(held)
		e.release(e.take(keeping("b")))
		e.granted(later)
	})
}

func TestTryLocksOfOneClientLeaveRoom(t *testing.T) {
	run(t, whole, func(e *env) {
		e.stuck.Store(true)
		ctx, cancel := context.WithCancel(budget.WithClient(e.ctx(), budget.Client{Conn: "flooding"}))
		for range 2 * maxTrying {
			go func() { _, _ = e.Acquire(ctx, &Request{Name: "l", Mode: Shared, TTL: time.Minute}) }()
		}
		synctest.Wait()
		e.stuck.Store(false)
		other := e.acquire(&Request{Name: "l", Mode: Shared, TTL: time.Minute})
		defer time.Sleep(2 * MaxDeparture)
		defer cancel()
		e.granted(other)
	})
}

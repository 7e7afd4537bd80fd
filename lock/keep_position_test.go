package lock

import (
	"context"
	"errors"
	"testing"
	"time"
)

func keeping(client string) *Request {
	r := ask(client)
	r.ID, r.KeepPosition = "1", true
	return r
}

// hangUp queues a request and cancels its call.
func (e *env) hangUp(r *Request) {
	e.t.Helper()
	a := e.acquire(r)
	e.waits(a)
	a.cancel()
	e.refused(a, context.Canceled)
}

func TestKeepPositionOverAHangUp(t *testing.T) {
	runAll(t, func(e *env) {
		held := e.take(ask("a"))
		e.hangUp(keeping("b"))
		later := e.acquire(ask("c"))
		e.hangUp(keeping("b"))
		e.release(held) // the turn comes between two attempts
		e.waits(later)
		e.release(e.take(keeping("b")))
		e.release(e.granted(later))
		e.queued("l", 0)
	})
}

func TestKeepPositionEnds(t *testing.T) {
	for name, end := range map[string]func(*env){
		"with a retry that does not wait": func(e *env) {
			r := keeping("b")
			r.Wait = 0
			e.notGranted(r)
		},
		"with a retry that times out": func(e *env) {
			r := keeping("b")
			r.Wait = time.Second
			e.notGranted(r)
		},
		"without a retry": func(*env) { time.Sleep(parkTime + time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			runAll(t, func(e *env) {
				holder := ask("a")
				holder.TTL = time.Hour
				held := e.take(holder)
				e.hangUp(keeping("b"))
				e.queued("l", 2)
				end(e)
				e.queued("l", 1)
				e.release(held)
			})
		})
	}
}

// The lease of a killed waiter can last long. It must not keep the lock from the waiters behind.
func TestKilledWaiterBlocksNobodyForItsTTL(t *testing.T) {
	for name, change := range map[string]func(*env, *Request){
		"own lease":                    func(_ *env, r *Request) { r.TTL = time.Hour },
		"lock delay":                   func(_ *env, r *Request) { r.TTL, r.Delay = time.Hour, time.Hour },
		"lock delay and a short lease": func(_ *env, r *Request) { r.TTL, r.Delay = 3*time.Second, time.Hour },
		"session": func(e *env, r *Request) {
			s, err := e.OpenSession(e.ctx(), time.Hour, "")
			check(e.t, err)
			r.TTL, r.Session = 0, s.ID
		},
	} {
		t.Run(name, func(t *testing.T) {
			runAll(t, func(e *env) {
				held, killed := e.take(ask("a")), keeping("b")
				change(e, killed)
				e.hangUp(killed)
				later := e.acquire(ask("c"))
				e.release(held)
				e.waits(later)
				time.Sleep(parkTime)
				e.release(e.granted(later))
				e.queued("l", 0)
			})
		})
	}
}

func TestKeepPositionCountsFromTheLastHangUp(t *testing.T) {
	runAll(t, func(e *env) {
		holder := ask("a")
		holder.TTL = time.Hour
		held := e.take(holder)
		for range 2 * maxAttempts {
			e.hangUp(keeping("b"))
			time.Sleep(parkTime * 6 / 10)
			e.queued("l", 2)
		}
		e.release(held)
		g := e.take(keeping("b"))
		time.Sleep(parkTime)
		e.holds(g, true)
	})
}

func TestKeepPositionAtANodeWithTooManyParked(t *testing.T) {
	runAll(t, func(e *env) {
		e.take(ask("a"))
		e.parked.TryAcquire(e.ctx(), maxParked*3/4-1)
		e.limitsOf("l/").reserve.TryAcquire(e.ctx(), shardReserve*3/4)
		e.hangUp(keeping("b"))
		e.hangUp(keeping("c"))
		e.queued("l", 2)
		time.Sleep(parkTime + time.Second)
		e.hangUp(keeping("d"))
		e.queued("l", 2)
	})
}

func TestKeepPositionLeavesAnotherAttemptsGrant(t *testing.T) {
	runAll(t, func(e *env) {
		held := e.take(ask("a"))
		first := e.acquire(keeping("b"))
		e.hangUp(keeping("b"))
		e.release(held)
		g := e.granted(first)
		e.holds(g, true)
		e.release(g)
		e.queued("l", 0)
	})
}

func TestKeepPositionAtANodeWithTooManyWaiters(t *testing.T) {
	runAll(t, func(e *env) {
		held := e.take(ask("a"))
		e.hangUp(keeping("b"))
		later := e.acquire(ask("c"))
		for more := true; more; {
			more = e.admit(e.ctx(), e.waiting, "l") != nil
		}
		e.refused(e.acquire(keeping("b")), ErrTooManyWaiters)
		e.refused(e.acquire(keeping("d")), ErrTooManyWaiters) // a new request does not enter the queue
		e.queued("l", 3)
		e.release(held)
		e.waits(later)
		e.release(e.take(keeping("b")))
		e.granted(later)
	})
}

func TestKeepPositionNeedsARetryableRequest(t *testing.T) {
	runAll(t, func(e *env) {
		withoutID := keeping("a")
		withoutID.ID = ""
		for _, r := range []*Request{withoutID, keeping("")} {
			_, err := e.Acquire(e.ctx(), r)
			e.invalid(err, "keep_position")
		}
	})
}

// The Lock RPC adopts the key of its lease without a write, so the expiry of a parked hold would end its lock.
func TestLockAdoptsAParkedEntry(t *testing.T) {
	runAll(t, func(e *env) {
		held, r := e.take(ask("a")), keeping("b")
		s, err := e.OpenSession(e.ctx(), time.Hour, "")
		check(t, err)
		r.TTL, r.Session = 0, s.ID
		e.hangUp(r)
		e.release(held)
		adopted, err := e.Lock(e.ctx(), []byte("l"), s.ID)
		check(t, err)
		later := e.acquire(ask("c"))
		time.Sleep(parkTime + time.Second)
		e.waits(later)
		_, err = e.Unlock(e.ctx(), []byte(adopted.Key))
		check(t, err)
		e.granted(later)
	})
}

func TestParkedEntryCannotBeRenewed(t *testing.T) {
	runAll(t, func(e *env) {
		held := e.take(ask("a"))
		e.hangUp(keeping("b"))
		e.release(held)
		q, err := e.Get(e.ctx(), "l")
		check(t, err)
		if _, err := e.Renew(e.ctx(), "l", "b", q.Entries[0].Token, 0); !errors.Is(err, ErrNotHolder) {
			t.Errorf("a renewal promises a TTL to an entry that ends in seconds: %v", err)
		}
	})
}

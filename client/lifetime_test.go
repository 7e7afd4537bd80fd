package client

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// testClock runs with the time of a bubble, and on top of that when it is told: a process that
// was stopped, or a machine that was suspended.
type testClock struct {
	began   time.Time
	stopped atomic.Int64
}

func (c *testClock) now() time.Duration { return time.Since(c.began) + time.Duration(c.stopped.Load()) }

func TestLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testClock{began: time.Now()}
		l := startLifetime(&suspendCheck{clock: c.now}, 0, 10*time.Second)
		time.Sleep(9 * time.Second)
		if l.Err() != nil {
			t.Fatal("over after 9 of 10 s")
		}
		l.renewed(8*time.Second, 10*time.Second) // until 17.5
		synctest.Sleep(8 * time.Second)
		if l.Err() != nil {
			t.Fatal("over at 17 s, behind a renewal that was sent at 8 s")
		}
		l.renewed(6*time.Second, 10*time.Second) // an older one that was answered later
		synctest.Sleep(600 * time.Millisecond)
		select {
		case <-l.Context.Done():
		default:
			t.Fatal("not over at 17.6 s")
		}
		if !errors.Is(context.Cause(l.Context), ErrExpired) {
			t.Errorf("over because of %v", context.Cause(l.Context))
		}
		l.renewed(17*time.Second, 10*time.Second)
		if l.Err() == nil {
			t.Error("a renewal has revived what was over")
		}
	})
}

// Who was stopped sees that it is over before any timer has had its turn, in the context and
// in those that are derived from it.
func TestLifetimeOfTheStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testClock{began: time.Now()}
		l := startLifetime(&suspendCheck{clock: c.now}, 0, 10*time.Second)
		defer l.end(ErrClosed)
		derived, cancel := context.WithCancel(l)
		defer cancel()
		c.stopped.Store(int64(time.Minute))
		select {
		case <-l.Done():
		default:
			t.Error("not over")
		}
		if l.Err() == nil || derived.Err() == nil || !errors.Is(context.Cause(derived), ErrExpired) {
			t.Errorf("%v, %v because of %v", l.Err(), derived.Err(), context.Cause(derived))
		}
	})
}

// A goroutine that is already blocked on Done wakes promptly after a suspend.
func TestDoneAfterSuspend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testClock{began: time.Now()}
		done := startLifetime(&suspendCheck{clock: c.now}, 0, time.Minute).Done()
		time.Sleep(time.Second)
		c.stopped.Store(int64(time.Hour))
		resumed := time.Now()
		<-done
		if late := time.Since(resumed); late > checkInterval {
			t.Errorf("Done was closed %v after the resume", late)
		}
	})
}

// A suspend that is shorter than the TTL leaves every timer late.
func TestLifetimesEndOnTimeAfterBriefSuspend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testClock{began: time.Now()}
		shared := &suspendCheck{clock: c.now}
		for range 2 { // the check stops after the last lifetime, and starts again
			sent := c.now()
			var done []<-chan struct{}
			ttls := []time.Duration{5 * time.Second, 7 * time.Second, time.Minute}
			for _, ttl := range ttls {
				done = append(done, startLifetime(shared, sent, ttl).Done())
			}
			startLifetime(shared, sent, time.Hour).end(ErrClosed)
			c.stopped.Add(int64(3333 * time.Millisecond))
			for i, ttl := range ttls {
				if <-done[i]; c.now()-sent != safe(ttl) {
					t.Errorf("a TTL of %v ended after %v, want %v", ttl, c.now()-sent, safe(ttl))
				}
			}
			time.Sleep(2 * checkInterval)
			shared.mu.Lock()
			if n := len(shared.lifetimes); n > 0 {
				t.Errorf("%d ended lifetimes are still checked", n)
			}
			shared.mu.Unlock()
		}
	})
}

func TestLifetimeEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testClock{began: time.Now()}
		l := startLifetime(&suspendCheck{clock: c.now}, 0, 10*time.Second)
		l.end(ErrClosed)
		l.end(ErrExpired)
		if !errors.Is(context.Cause(l), ErrClosed) || !errors.Is(l.Err(), context.Canceled) {
			t.Errorf("%v because of %v", l.Err(), context.Cause(l))
		}
	})
}

// A clock that stood still for the process ends a lifetime when the timer fires, and not
// before.
func TestLifetimeTimerAndClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testClock{began: time.Now()}
		l := startLifetime(&suspendCheck{clock: c.now}, c.now(), 10*time.Second)
		c.stopped.Add(int64(-time.Second)) // the clock has lost a second against the timer
		synctest.Sleep(9600 * time.Millisecond)
		if l.Err() != nil {
			t.Fatal("over a second early by the clock")
		}
		synctest.Sleep(time.Second)
		if l.Err() == nil {
			t.Fatal("not over")
		}
	})
}

func TestSystemClockRuns(t *testing.T) {
	before := systemClock()
	time.Sleep(time.Millisecond)
	if gone := systemClock() - before; gone < time.Millisecond {
		t.Errorf("a millisecond took %v", gone)
	}
	before = wallClock()
	time.Sleep(time.Millisecond)
	if gone := wallClock() - before; gone < time.Millisecond {
		t.Errorf("a millisecond took %v of the wall clock", gone)
	}
}

func startLifetime(c *suspendCheck, sent, ttl time.Duration) *lifetime {
	l := newLifetime(c, sent, ttl)
	l.start(c.clock(), 0, nil, nil)
	return l
}

func TestLifetimeRemindsAfterASuspend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, calls := &testClock{began: time.Now()}, make(chan string, 2)
		l := newLifetime(&suspendCheck{clock: c.now}, 0, time.Hour)
		l.start(0, time.Minute, func() { calls <- "reminder" }, func() { calls <- "ended" })
		synctest.Sleep(time.Second)
		c.stopped.Store(int64(time.Minute))
		synctest.Sleep(checkInterval)
		if len(calls) != 1 || <-calls != "reminder" {
			t.Error("the reminder is not called on time")
		}
		l.end(ErrClosed)
		if got := <-calls; got != "ended" {
			t.Errorf("the end has called %q", got)
		}
	})
}

package client

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestLeasePacesRenewals(t *testing.T) {
	for range 50 {
		synctest.Test(t, func(t *testing.T) {
			f := newFake(t)
			f.c.transport.Await(t.Context())
			f.freeze()
			f.leaseFrozen.Store(true)
			time.Sleep(fakeTTL/renewals + fakeTTL*55/100)
			if n := f.unaryRenewals.Load(); n > 16 { // at most 8 by the lease, and 8 probes
				t.Errorf("%d unary attempts during the outage", n)
			}
			f.leaseFrozen.Store(false)
			time.Sleep(fakeTTL)
			check(t, f.life.cause())
		})
	}
}

func TestRenewalFollowsASuspend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		synctest.Wait()
		f.clock.stopped.Add(int64(fakeTTL * 9 / 10))
		if time.Sleep(maxAlarm); f.Left() < fakeTTL/2 {
			t.Errorf("%v are left", f.Left())
		}
	})
}

func TestLifetimesShareOneSuspendCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		c := &testClock{began: time.Now()}
		shared := &suspendCheck{clock: func() time.Duration { reads.Add(1); return c.now() }}
		for range 4000 {
			startLifetime(shared, 0, time.Minute)
		}
		reads.Store(0)
		if time.Sleep(10*checkInterval + checkInterval/2); reads.Load() != 10 {
			t.Errorf("%d clock readings in ten intervals", reads.Load())
		}
		c.stopped.Store(int64(time.Hour))
		time.Sleep(checkInterval)
		reads.Store(0)
		if time.Sleep(time.Second); reads.Load() != 0 {
			t.Errorf("%d clock readings after a suspend that ended all lifetimes", reads.Load())
		}
	})
}

func TestAlarmReplacesPolling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var alarms atomic.Int64
		c, resume := &testClock{began: time.Now()}, make(chan struct{})
		done := startLifetime(&suspendCheck{clock: c.now, alarm: func(ctx context.Context, d time.Duration) bool {
			alarms.Add(1)
			select {
			case <-time.After(d):
			case <-resume:
			case <-ctx.Done():
			}
			return true
		}}, 0, time.Minute).Done()
		if time.Sleep(10 * time.Second); alarms.Load() != 10 {
			t.Errorf("%d alarms in ten seconds", alarms.Load())
		}
		c.stopped.Store(int64(time.Hour))
		resumed := time.Now()
		resume <- struct{}{}
		if <-done; time.Since(resumed) > 0 {
			t.Errorf("Done was closed %v after the resume", time.Since(resumed))
		}
	})
}

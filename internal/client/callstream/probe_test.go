package callstream

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

func TestStreamFailsOnlyIfAnotherPathIsBetter(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*env)
		// within is 0 if the stream must stay although other nodes respond.
		within time.Duration
	}{
		"frozen":             {func(e *env) { e.frozen.Store(true) }, 4300 * time.Millisecond},
		"frozen with a call": {func(e *env) { e.frozen.Store(true); e.remove() }, 1400 * time.Millisecond},
		"isolated":           {func(e *env) { e.isolated.Store(true); e.lagging.Store(true) }, 1700 * time.Millisecond},
		"overtaken":          {func(e *env) { e.isolated.Store(true); e.stalled.Store(true); e.acquire("b").Overtaken() }, 1400 * time.Millisecond},
		"slow writes":        {func(e *env) { e.stalled.Store(true); e.acquire("b") }, 0},
		"false lag":          {func(e *env) { e.lagging.Store(true) }, 0},
	} {
		for _, othersWork := range []bool{false, true} {
			run(t, func(e *env) {
				e.othersWork.Store(othersWork)
				waiter := e.acquire("a")
				time.Sleep(time.Minute + time.Millisecond)
				if c.fault(e); othersWork && c.within > 0 {
					if time.Sleep(c.within); waiter.Live() || waiter.Finished() || e.probed.Load() != 1 || e.dials.Load() > 0 {
						e.t.Errorf("%s: the stream must fail and stay open after one probe, and sent %d", name, e.probed.Load())
					}
					return
				}
				if time.Sleep(20 * time.Second); !waiter.Waiting() || e.probed.Load() > 6 {
					e.t.Errorf("%s: waiting is %t after %d probes", name, waiter.Waiting(), e.probed.Load())
				}
			})
		}
	}
}

func TestSilenceDialsInTimeForAForceRelease(t *testing.T) {
	run(t, func(e *env) {
		c := e.acquire("a")
		time.Sleep(time.Second + time.Millisecond)
		e.frozen.Store(true)
		time.Sleep(3 * time.Second)
		e.remove() // its probe starts the backoff
		if time.Sleep(1750 * time.Millisecond); e.dials.Load() != 1 {
			e.t.Errorf("%d dials", e.dials.Load())
		}
		if _, err := c.Result(); !hedge.Transient(err) {
			e.t.Errorf("the call on a dead stream ended with %v", err)
		}
	})
}

func TestLiveConnectionRulesOutADial(t *testing.T) {
	run(t, func(e *env) {
		e.stalled.Store(true)
		for range 100 {
			e.acquire("a").Overtaken()
			if time.Sleep(time.Second / 2); e.config.Dials.Take() || e.dials.Load() > 0 {
				e.t.Fatal("the client may dial although heartbeats arrive")
			}
		}
	})
}

func TestOvertakenProbeIsRepeated(t *testing.T) {
	run(t, func(e *env) {
		e.Await(e.ctx)
		e.frozen.Store(true)
		c := e.remove()
		time.Sleep(3 * time.Second / 2) // the first probe is lost
		e.othersWork.Store(true)
		c.Overtaken()
		if time.Sleep(time.Second); c.Live() {
			e.t.Error("the stream has not failed")
		}
	})
}

func TestSlowCallIsNotRepeatedBeforeItsTimeout(t *testing.T) {
	run(t, func(e *env) {
		e.stalled.Store(true)
		began := time.Now()
		if e.acquire("a").Await(e.ctx); time.Since(began).Truncate(time.Second) != hedge.Timeout {
			e.t.Errorf("Await returned after %v", time.Since(began))
		}
	})
}

func TestCallsWaitForAStreamUnlessUnaryCallsWork(t *testing.T) {
	run(t, func(e *env) {
		e.frozen.Store(true)
		done := make(chan struct{})
		go func() { e.Await(e.ctx); close(done) }()
		if time.Sleep(openTimeout / 2); isClosed(done) || e.opened.Load() > 8 || e.probed.Load() > 8 {
			e.t.Errorf("in an outage: returned is %t after %d streams and %d probes", isClosed(done), e.opened.Load(), e.probed.Load())
		}
		e.othersWork.Store(true)
		e.config.Dials.Heard(time.Now(), time.Hour) // renewals succeed
		if time.Sleep(11 * time.Second); !isClosed(done) {
			e.t.Error("calls still wait for a stream")
		}
	})
}

//go:build integration && clients

package contract

import (
	"net/http"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// lossScenarios check promises 1, 2 and 5: the loss notice, and surviving an outage without one.
func lossScenarios() []scenario {
	return []scenario{
		{"outage_refused", func(e *env) { shortOutage(e, e.setCut) }},
		{"outage_silent", func(e *env) { shortOutage(e, e.setBlackhole) }},
		{"outage_overloaded", func(e *env) { shortOutage(e, e.setOverloaded) }},
		{"long_outage_refused", func(e *env) { longOutage(e, e.setCut) }},
		{"long_outage_silent", func(e *env) { longOutage(e, e.setBlackhole) }},
		{"late_renewal_response", lateRenewalResponse},
		{"force_release", func(e *env) { forceRelease(e, false) }},
		{"force_release_dead_connection", func(e *env) { forceRelease(e, true) }},
	}
}

// setOverloaded makes the relay reject all requests or none.
func (e *env) setOverloaded(on bool) {
	e.relay.set(func(w http.ResponseWriter, c *call) bool {
		if on {
			c.rejectAsOverloaded(w)
		}
		return on
	})
}

// shortOutage starts an outage of 55% of the TTL at the worst moment: it swallows a renewal, so the
// previous one is as old as it gets.
func shortOutage(e *env, setOutage func(bool)) {
	const ttl = 20 * time.Second
	e.relay = new(relay)
	e.connect(3)
	w, token := e.holder(ttl)
	acquired := time.Now()
	w.quiet(time.Second) // a renewal right after the grant would not be the worst moment
	began := make(chan time.Time, 1)
	var once atomic.Bool
	e.relay.set(func(w http.ResponseWriter, c *call) bool {
		if !c.renews() || once.Swap(true) {
			return false
		}
		began <- time.Now()
		setOutage(true)
		c.rejectAsOverloaded(w) // the client sees this only if the links work
		return true
	})
	e.await("a renewal", ttl, func() bool { return len(began) > 0 })
	at := <-began
	outage := ttl * 55 / 100
	if e.lang.stopsEarly {
		outage -= ttl / 4
	}
	time.Sleep(time.Until(at.Add(outage)))
	setOutage(false)
	w.quiet(time.Until(acquired.Add(ttl + expiryLag)))
	e.wantQueue(token)
	w.release()
	e.awaitQueue(harness.Promptly)
}

// wantNoticeFirst checks that a worker prints a loss notice before its rival is granted the lock. It
// returns the rival's token.
func wantNoticeFirst(w *worker, notice string, granted func() (time.Time, int64)) int64 {
	w.e.Helper()
	noticed := w.expect(notice).at
	at, token := granted()
	if !noticed.Before(at) {
		w.e.Fatalf("%s printed %q %v after the rival's grant", w.id, notice, noticed.Sub(at))
	}
	return token
}

func longOutage(e *env, setOutage func(bool)) {
	e.connect(3)
	w, _ := e.holder(shortTTL)
	granted := e.rival()
	w.quiet(shortTTL / 2) // the count starts at a renewal
	setOutage(true)
	rival := wantNoticeFirst(w, "lost", granted)
	setOutage(false)
	w.expect("done")
	w.quiet(time.Second)
	e.wantQueue(rival)
}

// lateRenewalResponse delays the response to the last successful renewal, and any event that tells of the
// expiry. A client that counted from the response would hold the lock together with the rival.
func lateRenewalResponse(e *env) {
	const delay = 2500 * time.Millisecond
	e.relay = new(relay)
	e.connect(1)
	w, _ := e.holder(shortTTL)
	granted := e.rival()
	var renewed atomic.Bool
	e.relay.set(func(w http.ResponseWriter, c *call) bool {
		if c.renews() && !renewed.Swap(true) {
			e.relay.delay.Store(int64(delay))
			return false
		}
		if !renewed.Load() {
			return false
		}
		c.rejectAsOverloaded(w)
		return true
	})
	wantNoticeFirst(w, "lost", granted)
	e.require(renewed.Load(), "a delayed response")
}

func forceRelease(e *env, silence bool) {
	const promised, roundTrip = 5 * time.Second, time.Second
	e.connect(1)
	w, token := e.holder(time.Minute) // a renewal would come too late
	next := e.enqueue()
	w.quiet(time.Second)
	if silence {
		// A client that polls need not have an open connection.
		e.Logf("silenced %d connections", e.links[0].Silence())
	}
	e.forceRelease(token)
	released := time.Now()
	if took := w.expect("lost").at.Sub(released); took > promised+roundTrip {
		e.Errorf("the holder noticed the force-release after %v", took)
	}
	w.expect("done")
	e.wantQueue(next)
}

//go:build integration && clients

package contract

import (
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// causeScenarios check that a result names its true cause.
func causeScenarios() []scenario {
	return []scenario{
		{"cause_pause", pauseIsAnExpiry},
		{"cause_lost_claim_retried", lostClaimIsRetried},
		{"cause_lost_claim_lifted", lostClaimIsLifted},
		{"cause_nested", nestedRefusalIsWrapped},
	}
}

// pauseIsAnExpiry pauses a holder until its entry is gone. When it resumes, that news races with its own timer.
func pauseIsAnExpiry(e *env) {
	e.connect(3)
	w, _ := e.holder(shortTTL, "listener=print")
	w.wantReport("acquired", 0)
	w.quiet(2 * time.Second) // the client monitors the entry by then
	check(e.T, w.signal(syscall.SIGSTOP))
	e.awaitQueue(patience)
	time.Sleep(time.Second)
	check(e.T, w.signal(syscall.SIGCONT))
	w.wantReport("lost", shortTTL/2, "expired")
}

// loseClaim has the server grant a lock with a minimum hold, and cuts the worker off before the response. The outage
// outlasts the TTL and the clients' request timeouts.
func (e *env) loseClaim() *worker {
	e.Helper()
	e.relay = new(relay)
	e.connect(3)
	w := e.spawn("claim", "host", shortTTL, "hold_at_least_ms=600000", "wait_ms=5000")
	w.send("start")
	var lost atomic.Bool
	e.relay.set(func(_ http.ResponseWriter, c *call) bool {
		if !c.acquires() || lost.Swap(true) {
			return false
		}
		e.setCut(true)
		c.deliver()
		panic(http.ErrAbortHandler)
	})
	w.send("try")
	w.expect("error")
	w.quiet(15 * time.Second)
	e.require(len(e.queue()) == 1, "a hold key without its entry")
	e.setCut(false)
	return w
}

func lostClaimIsRetried(e *env) {
	w := e.loseClaim()
	for ran := false; !ran; {
		w.send("try")
		ev := w.next()
		if ran = ev.kind == "ran"; !ran && ev.kind != "error" {
			e.Fatalf("the retry printed %q, although no work has run", ev.kind)
		}
	}
	w.send("try")
	w.expect("skipped")
}

// lostClaimIsLifted frees the job for another host.
func lostClaimIsLifted(e *env) {
	e.loseClaim()
	e.awaitQueue(patience)
}

// nestedRefusalIsWrapped has a function find a second lock busy. A retry of the outer call would repeat its work.
func nestedRefusalIsWrapped(e *env) {
	e.connect(1)
	inner := *e
	inner.name = "inner." + e.lang.name
	inner.enqueue()
	w := e.spawn("nested", "holder", longTTL, "also="+inner.name)
	w.send("start")
	w.expect("ran")
	if text := w.expect("error").text; !strings.Contains(text, inner.name) || !strings.Contains(text, e.name) {
		e.Errorf("the error %q does not name both locks", text)
	}
}

//go:build integration && clients

package contract

import (
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// retryScenarios check promise 3: retries are idempotent.
func retryScenarios() []scenario {
	return []scenario{
		{"lost_responses", lostResponses},
		{"delayed_acquire", delayedAcquire},
		{"duplicated_release", duplicatedRelease},
		{"overloaded_acquire_and_release", overloadedCalls},
	}
}

// longTTL outlasts the waits of a scenario, so that an expiry cannot pass for a release.
const longTTL = 2 * time.Minute

// lostResponses executes the first request of each kind and aborts it without a response.
func lostResponses(e *env) {
	e.relay = new(relay)
	e.connect(3)
	var seen sync.Map
	var acquire, release atomic.Bool
	e.relay.set(func(w http.ResponseWriter, c *call) bool {
		if c.stream || c.is("watch") {
			return false
		}
		if _, again := seen.LoadOrStore(c.URL.Path, true); again {
			return false
		}
		c.deliver()
		acquire.CompareAndSwap(false, c.acquires())
		release.CompareAndSwap(false, c.releases())
		if !e.nginx {
			panic(http.ErrAbortHandler)
		}
		// After an abort, nginx would avoid the node for 10 s. Three of those are an outage.
		w.WriteHeader(http.StatusBadGateway)
		return true
	})
	w, token := e.holder(longTTL)
	e.require(acquire.Load(), "a lost response to an acquire")
	e.wantQueue(token)
	next := e.enqueue()
	seen.Clear()
	release.Store(false)
	w.release()
	e.awaitQueue(harness.Promptly, next) // a second hold would remain
	e.await("a lost response to a release", harness.Promptly, release.Load)
}

// delayedAcquire delivers the first attempt of an acquire after a retry was granted and released. The server
// then grants it, so the client must not report or renew that grant.
func delayedAcquire(e *env) {
	e.relay = new(relay)
	e.connect(3)
	var first atomic.Bool
	held, delivered := make(chan *call, 1), make(chan struct{})
	e.relay.set(func(_ http.ResponseWriter, c *call) bool {
		if !c.acquires() || first.Swap(true) {
			return false
		}
		held <- c
		select {
		case <-delivered:
		case <-e.Context().Done():
		}
		panic(http.ErrAbortHandler)
	})
	w, _ := e.holder(shortTTL)
	w.release()
	e.awaitQueue(harness.Promptly)
	e.require(len(held) == 1, "a delayed acquire")
	(<-held).deliver()
	close(delivered)
	e.awaitQueue(shortTTL + 2*expiryLag)
	w.quiet(0)
}

// duplicatedRelease repeats the requests of a release after a process with the same client ID has acquired
// the lock again.
func duplicatedRelease(e *env) {
	e.relay = new(relay)
	e.connect(3)
	w, _ := e.holder(longTTL)
	releases := make(chan *call, 100)
	e.relay.set(func(_ http.ResponseWriter, c *call) bool {
		if c.releases() && len(releases) < cap(releases)/2 {
			releases <- c
		}
		return false
	})
	w.release()
	e.awaitQueue(harness.Promptly)
	e.relay.set(nil)
	e.require(len(releases) > 0, "a release request")
	w, token := e.holder(longTTL)
	for len(releases) > 0 {
		(<-releases).deliver()
	}
	w.quiet(time.Second)
	e.wantQueue(token)
}

func overloadedCalls(e *env) {
	e.relay = new(relay)
	e.connect(3)
	w := e.spawn("lock", "holder", longTTL)
	rejectSome := func(command string, matches func(*call) bool) {
		var rejected atomic.Int64
		e.relay.set(func(w http.ResponseWriter, c *call) bool {
			if !matches(c) || rejected.Add(1) > 3 {
				return false
			}
			c.rejectAsOverloaded(w)
			return true
		})
		w.send(command)
		e.await("a retry after three rejections of "+command, patience, func() bool { return rejected.Load() > 3 })
	}
	rejectSome("start", (*call).acquires)
	e.wantQueue(w.token("acquired"))
	rejectSome("release", (*call).releases)
	w.expect("done")
	e.awaitQueue(harness.Promptly)
}

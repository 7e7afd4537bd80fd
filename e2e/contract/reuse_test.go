//go:build integration && clients

package contract

import (
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// reuseScenarios check promise 3 for a session that serves one lock after another.
func reuseScenarios() []scenario {
	return []scenario{
		{"reused_session_duplicates", duplicatesOnReusedSession},
		{"reused_session_late_copies", lateCopiesOnReusedSession},
		{"reused_session_stray", strayOnReusedSession},
		{"reused_session_force_release", forceReleaseOnReusedSession},
	}
}

func (e *env) reuser(ttl time.Duration) *worker {
	e.Helper()
	w := e.spawn("reuse", "holder", ttl)
	w.send("start")
	return w
}

func (w *worker) enter(suffix string) (token int64) {
	w.e.Helper()
	w.send("lock " + suffix)
	return w.token("acquired")
}

func (w *worker) leaveBlock() {
	w.e.Helper()
	w.send("release")
	w.expect("released")
}

func (w *worker) cycle(suffix string) {
	w.e.Helper()
	w.enter(suffix)
	w.leaveBlock()
}

// record has the relay copy the requests that match. The result returns the copies so far.
func (e *env) record(matches func(*call) bool) func() []*call {
	var mu sync.Mutex
	var copies []*call
	e.relay.set(func(_ http.ResponseWriter, c *call) bool {
		mu.Lock()
		defer mu.Unlock()
		if matches(c) {
			copies = append(copies, c)
		}
		return false
	})
	return func() []*call {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(copies)
	}
}

func changesLock(c *call) bool { return c.acquires() || c.releases() || c.renews() && !c.stream }

// duplicatesOnReusedSession sends each request twice, and the client sees only the second response.
func duplicatesOnReusedSession(e *env) {
	e.relay = new(relay)
	e.connect(3)
	e.relay.set(func(_ http.ResponseWriter, c *call) bool {
		if changesLock(c) {
			c.deliver()
		}
		return false
	})
	w := e.reuser(longTTL)
	for range 3 {
		e.wantQueue(w.enter(""))
		w.leaveBlock()
		e.awaitQueue(harness.Promptly)
	}
}

// lateCopiesOnReusedSession repeats all earlier requests while the session holds another lock, and then the same one.
func lateCopiesOnReusedSession(e *env) {
	e.relay = new(relay)
	e.connect(3)
	copies := e.record(changesLock)
	w := e.reuser(longTTL)
	w.cycle("")
	w.cycle("")
	earlier := copies()
	e.require(len(earlier) >= 4, "two acquires and two releases")
	w.enter("-other")
	for _, c := range earlier {
		c.deliver()
	}
	e.wantQueue()
	w.leaveBlock()
	token := w.enter("")
	for _, c := range earlier {
		c.deliver()
	}
	e.wantQueue(token)
	w.leaveBlock()
}

// strayOnReusedSession repeats an acquire while its session is idle. The client's further locks must not keep that entry alive.
func strayOnReusedSession(e *env) {
	e.relay = new(relay)
	e.connect(3)
	copies := e.record((*call).acquires)
	w := e.reuser(shortTTL)
	e.await("a stray entry", patience, func() bool {
		w.cycle("")
		acquires := copies()
		acquires[len(acquires)-1].deliver()
		return len(e.queue()) == 1
	})
	e.await("the end of the stray entry", shortTTL+2*expiryLag, func() bool {
		w.cycle("-other")
		return len(e.queue()) == 0
	})
}

// forceReleaseOnReusedSession ends a block right after a force-release, so that only its release can notice the loss.
func forceReleaseOnReusedSession(e *env) {
	// After a stall of the machine, a client may close its session without a check.
	const tries = 3
	e.connect(3)
	w := e.reuser(longTTL)
	for range tries {
		w.cycle("")
		e.forceRelease(w.enter(""))
		w.send("release")
		if w.next().kind == "error" {
			return
		}
	}
	e.Fatalf("none of %d blocks reported its force-release", tries)
}

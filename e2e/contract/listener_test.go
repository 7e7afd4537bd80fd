//go:build integration && clients

package contract

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// listenerScenarios check the events that a listener gets, and that it cannot harm a holder.
func listenerScenarios() []scenario {
	return []scenario{
		{"listener_release", func(e *env) { listenerHolds(e, "print", "release") }},
		{"listener_throws_close", func(e *env) { listenerHolds(e, "throw", "close") }},
		{"listener_timeout", listenerTimeout},
		{"listener_faults", listenerFaults},
		{"listener_blocks", listenerBlocks},
	}
}

// wantReport checks the listener's next event about the lock, and a lower bound of its duration.
func (w *worker) wantReport(kind string, least time.Duration) {
	w.e.Helper()
	const rounding = 50 * time.Millisecond
	select {
	case line := <-w.reports:
		var got, name string
		var ms int64
		_, err := fmt.Sscan(line, &got, &name, &ms)
		if took := time.Duration(ms) * time.Millisecond; err != nil || got != kind || name != w.e.name || took < least-rounding || took > longTTL {
			w.e.Fatalf("the listener got %q, want %s after at least %v", line, kind, least)
		}
	case <-time.After(patience):
		w.e.Fatalf("the listener did not get %q", kind)
	}
}

func (w *worker) wantNoReport() {
	w.e.Helper()
	select {
	case line := <-w.reports:
		w.e.Fatalf("the listener also got %q", line)
	case <-time.After(time.Second):
	}
}

func listenerHolds(e *env, listener, command string) {
	e.connect(3)
	w, _ := e.holder(longTTL, "listener="+listener)
	w.wantReport("acquired", 0)
	w.quiet(time.Second)
	w.leave(command)
	w.wantReport("released", time.Second)
	w.wantNoReport()
}

func listenerTimeout(e *env) {
	e.connect(3)
	e.enqueue()
	w := e.spawn("lock", "waiter", longTTL, "listener=print", "wait_ms=3000")
	w.send("start")
	w.expect("timeout")
	w.wantReport("acquire_failed", time.Second)
	w.wantNoReport()
}

// listenerFaults rejects some renewals, cuts one endpoint after the other, and force-releases the lock.
func listenerFaults(e *env) {
	e.relay = new(relay)
	e.connect(3)
	w, token := e.holder(shortTTL, "listener=print")
	w.wantReport("acquired", 0)
	var renewals atomic.Int64
	e.relay.set(func(w http.ResponseWriter, c *call) bool {
		if !c.renews() || renewals.Add(1) > 3 {
			return false
		}
		c.rejectAsOverloaded(w)
		return true
	})
	e.await("a report of a failed renewal", patience, func() bool { return w.failedRenewals.Load() > 0 && renewals.Load() > 3 })
	before := w.failovers.Load()
	for i := 0; w.failovers.Load() == before; i++ {
		if i == 2*len(e.links) {
			e.Fatal("the listener got no failover")
		}
		e.links[i%3].SetCut(true)
		w.quiet(3 * time.Second)
		e.links[i%3].SetCut(false)
	}
	e.forceRelease(token)
	w.expect("lost")
	w.expect("done")
	w.wantReport("lost", 3*time.Second)
	w.wantNoReport()
}

func listenerBlocks(e *env) {
	e.connect(3)
	w, token := e.holder(shortTTL, "listener=block")
	w.quiet(shortTTL + expiryLag)
	e.wantQueue(token)
	e.forceRelease(token)
	w.expect("lost")
	w.expect("done")
	e.awaitQueue(harness.Promptly)
}

//go:build integration && clients

package contract

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// listenerScenarios check the events that a listener gets, and that it cannot harm a holder.
func listenerScenarios() []scenario {
	return []scenario{
		{"listener_release", func(e *env) { listenerHolds(e, "print") }},
		{"listener_throws", func(e *env) { listenerHolds(e, "throw") }},
		{"listener_timeout", listenerTimeout},
		{"listener_faults", listenerFaults},
		{"listener_expiry", listenerExpiry},
		{"listener_several", listenerSeveral},
		{"listener_lead", listenerLead},
		{"listener_failover", listenerFailover},
		{"listener_blocks", listenerBlocks},
	}
}

// wantReport checks the listener's next event about the lock, a lower bound of its duration, and the cause of a loss.
func (w *worker) wantReport(kind string, least time.Duration, cause ...string) {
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
		if !slices.Equal(strings.Fields(line)[3:], cause) {
			w.e.Fatalf("the listener got %q, want the cause %q", line, cause)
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

func listenerHolds(e *env, listener string) {
	e.connect(3)
	w, _ := e.holder(longTTL, "listener="+listener)
	w.wantReport("acquired", 0)
	w.quiet(time.Second)
	w.release()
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
	if endpoint := fmt.Sprint(w.failedOver.Load()); !slices.Contains(e.endpoints, strings.TrimPrefix(endpoint, "http://")) {
		e.Errorf("the listener got a failover to %q, want one of %q", endpoint, e.endpoints)
	}
	e.forceRelease(token)
	w.expect("lost")
	w.expect("done")
	w.wantReport("lost", 3*time.Second, "taken")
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

func listenerExpiry(e *env) {
	e.connect(3)
	w, _ := e.holder(shortTTL, "listener=print")
	w.wantReport("acquired", 0)
	e.setBlackhole(true)
	w.wantReport("lost", shortTTL/2, "expired")
	w.wantNoReport()
	if w.failedRenewals.Load() == 0 {
		e.Error("the listener got no failed renewal")
	}
}

// listenerSeveral expects one event per name.
func listenerSeveral(e *env) {
	e.connect(3)
	names := []string{e.name, e.name + ".2"}
	w, _ := e.holder(longTTL, "listener=print", "also="+names[1])
	w.release()
	if e.lang.reportsFirstName {
		names = names[:1]
	}
	for _, kind := range []string{"acquired", "released"} {
		e.await("an event per name", patience, func() bool { return len(w.reports) >= len(names) })
		lines := make([]string, len(names))
		for i := range lines {
			lines[i] = <-w.reports
		}
		slices.Sort(lines)
		for i, line := range lines {
			if !strings.HasPrefix(line, kind+" "+names[i]+" ") {
				e.Errorf("the listener got %q, want %s for %s", line, kind, names[i])
			}
		}
	}
	w.wantNoReport()
}

func listenerLead(e *env) {
	e.connect(3)
	first := e.enqueue()
	w := e.spawn("lead", "worker", longTTL, "listener=print")
	w.send("start")
	e.awaitEntry(2)
	w.quiet(time.Second)
	e.forceRelease(first)
	w.wantReport("acquired", time.Second)
	e.forceRelease(w.token("leading"))
	w.wantReport("lost", 0, "taken")
	w.wantReport("acquired", 0)
	w.expect("leading", "stopped")
	w.leave("release")
	w.wantReport("released", 0)
	w.wantNoReport()
}

// listenerFailover leaves one endpoint at a time. The event names the one that the client has moved to.
func listenerFailover(e *env) {
	e.connect(2)
	e.links[1].SetCut(true)
	w, _ := e.holder(2*shortTTL, "listener=print")
	w.quiet(time.Second)
	e.links[1].SetCut(false)
	e.links[0].SetCut(true)
	e.await("a failover to "+e.endpoints[1], patience, func() bool { return strings.HasSuffix(fmt.Sprint(w.failedOver.Load()), e.endpoints[1]) })
}

//go:build integration && clients

package contract

import (
	"fmt"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// holdScenarios check the bounds on a hold.
func holdScenarios() []scenario {
	all := []scenario{{"hold_at_most", holdAtMost}, {"hold_at_least_several", holdSeveralAtLeast}, {"hold_at_least_waiter", waiterLeavesNoMinimum}}
	for _, command := range []string{"release", "throw", "cancel", "close", "exit", "kill"} {
		all = append(all, scenario{"hold_at_least_" + command, func(e *env) { holdAtLeast(e, command) }})
	}
	return all
}

// holdAtMost lets the worker wait first, because the bound counts from the grant.
func holdAtMost(e *env) {
	const bound = 3 * time.Second
	e.connect(3)
	first := e.enqueue()
	w := e.spawn("lock", "holder", longTTL, fmt.Sprint("hold_at_most_ms=", bound.Milliseconds()), "listener=print")
	w.send("start")
	e.awaitEntry(2)
	next := e.enqueue()
	w.quiet(bound)
	freed := time.Now()
	e.forceRelease(first)
	w.expect("acquired")
	lost := w.expect("lost")
	if lost.at.Sub(freed) < bound {
		e.Errorf("the holder was told to stop after %v", lost.at.Sub(freed))
	}
	w.expect("done")
	e.awaitQueue(patience, next)
	if !e.lang.has("listener") {
		return
	}
	if lost.text != "hold_limit" {
		e.Errorf("the cause of the loss is %q", lost.text)
	}
	w.wantReport("acquired", bound)
	w.wantReport("lost", bound, "hold_limit")
	w.wantNoReport()
}

// holdAtLeast has a minimum above the TTL. The holder must be gone long before it has passed.
func holdAtLeast(e *env, command string) {
	const minimum = shortTTL + 4*expiryLag
	e.connect(3)
	w := e.spawn("lock", "holder", shortTTL, fmt.Sprint("hold_at_least_ms=", minimum.Milliseconds()))
	started := time.Now()
	w.send("start")
	acquired := w.expect("acquired").at
	granted := e.rival()
	switch command {
	case "kill":
		check(e.T, w.kill())
	case "exit":
		w.send(command)
		for ev := range w.events {
			e.Log(ev.kind)
		}
	default:
		w.leave(command)
	}
	if took := time.Since(acquired); took > minimum/2 {
		e.Errorf("the holder took %v to leave", took)
	}
	if at, _ := granted(); at.Sub(started) < minimum || at.Sub(acquired) > minimum+shortTTL/2 {
		e.Errorf("the rival got the lock after %v, want %v", at.Sub(acquired), minimum)
	}
}

// holdSeveralAtLeast waits for the second lock. The minimum of the first counts from that grant.
func holdSeveralAtLeast(e *env) {
	const minimum = 6 * time.Second
	e.connect(3)
	second := *e
	second.name += ".2"
	blocker := second.enqueue()
	w := e.spawn("lock", "holder", longTTL, fmt.Sprint("hold_at_least_ms=", minimum.Milliseconds()), "also="+second.name)
	w.send("start")
	second.awaitEntry(3) // with the hold key
	granted := e.rival()
	w.quiet(minimum)
	freed := time.Now()
	second.forceRelease(blocker)
	w.expect("acquired")
	w.release()
	if at, _ := granted(); at.Sub(freed) < minimum {
		e.Errorf("the rival got the lock after %v, want %v", at.Sub(freed), minimum)
	}
}

// waiterLeavesNoMinimum gives up while it holds the first of two locks.
func waiterLeavesNoMinimum(e *env) {
	e.connect(3)
	second := *e
	second.name += ".2"
	blocker := second.enqueue()
	w := e.spawn("lock", "waiter", longTTL, "hold_at_least_ms=600000", "also="+second.name)
	w.send("start")
	second.awaitEntry(3)
	w.leave("cancel")
	e.awaitQueue(harness.Promptly)
	second.awaitQueue(harness.Promptly, blocker)
}

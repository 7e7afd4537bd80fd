//go:build integration && clients

package contract

import (
	"fmt"
	"time"
)

// holdScenarios check the bounds on a hold.
func holdScenarios() []scenario {
	all := []scenario{{"hold_at_most", holdAtMost}}
	for _, command := range []string{"release", "throw", "close", "exit"} {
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
	if lost := w.expect("lost"); lost.text != "hold_limit" || lost.at.Sub(freed) < bound {
		e.Errorf("the holder printed \"lost %s\" after %v", lost.text, lost.at.Sub(freed))
	}
	w.expect("done")
	e.awaitQueue(patience, next)
	w.wantReport("acquired", bound)
	w.wantReport("lost", bound)
	w.wantNoReport()
}

// holdAtLeast has a bound above the TTL, so the client must keep renewing.
func holdAtLeast(e *env, command string) {
	const bound = shortTTL + 2*expiryLag
	e.connect(3)
	w := e.spawn("lock", "holder", shortTTL, fmt.Sprint("hold_at_least_ms=", bound.Milliseconds()))
	started := time.Now()
	w.send("start")
	acquired := w.expect("acquired").at
	w.send(command)
	// An expiry would come at least three quarters of a TTL after the bound.
	if at, _ := e.rival()(); at.Sub(started) < bound || at.Sub(acquired) > bound+shortTTL*7/10 {
		e.Errorf("the rival got the lock after %v, want %v", at.Sub(acquired), bound)
	}
}

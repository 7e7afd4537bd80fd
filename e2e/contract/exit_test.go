//go:build integration && clients

package contract

import (
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// exitScenarios check promise 7: every way out releases the lock.
func exitScenarios() []scenario {
	all := []scenario{{"exit_unreachable", unreachableRelease}, {"exit_waiter_killed", killedWaiter}}
	for _, command := range []string{"release", "throw", "cancel", "close"} {
		all = append(all, scenario{"exit_holder_" + command, func(e *env) { holderLeaves(e, command) }})
	}
	for _, command := range []string{"cancel", "close"} {
		all = append(all, scenario{"exit_waiter_" + command, func(e *env) { waiterLeaves(e, "lock", command) }})
	}
	return all
}

// leave sends a command that ends the worker's work, and waits for the end.
func (w *worker) leave(command string) {
	w.e.Helper()
	w.send(command)
	if command == "close" {
		w.expect("done", "error", "stopped", "lost") // the block did not ask for this release
	} else {
		w.expect("done", "error", "stopped")
	}
}

func holderLeaves(e *env, command string) {
	e.connect(3)
	w, token := e.holder(longTTL)
	next := e.enqueue()
	e.wantQueue(token, next)
	w.leave(command)
	e.awaitQueue(harness.Promptly, next)
}

func waiterLeaves(e *env, mode, command string) {
	e.connect(3)
	first := e.enqueue()
	w := e.spawn(mode, "waiter", longTTL)
	w.send("start")
	e.awaitEntry(2)
	w.quiet(3 * time.Second)
	w.leave(command)
	e.awaitQueue(harness.Promptly, first)
	e.forceRelease(first)
	w.quiet(time.Second)
	e.wantQueue() // no request that was left behind takes the free lock
}

// killedWaiter cannot clean up, and its lease outlasts the scenario.
func killedWaiter(e *env) {
	e.connect(3)
	first := e.enqueue()
	w := e.spawn("lock", "waiter", longTTL)
	w.send("start")
	e.awaitEntry(2)
	last := e.enqueue()
	w.quiet(3 * time.Second)
	check(e.T, w.kill())
	e.awaitQueue(harness.Promptly, first, last)
}

// unreachableRelease ends an outage while the lease can still be renewed.
func unreachableRelease(e *env) {
	e.connect(3)
	w, token := e.holder(shortTTL)
	e.setCut(true)
	w.send("release")
	time.Sleep(shortTTL * 4 / 10)
	e.wantQueue(token)
	e.setCut(false)
	w.expect("done", "error")
	e.awaitQueue(shortTTL + expiryLag)
}

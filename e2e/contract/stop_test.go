//go:build integration && clients

package contract

import (
	"fmt"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// stopScenarios check that only the program ends its lock.
func stopScenarios() []scenario {
	all := []scenario{
		{"stop_grant_renewed", closeKeepsGrant},
		{"stop_grant_cut_off", closedHolderIsCutOff},
		{"stop_orphan", orphanKeepsLock},
		{"stop_elect_step_down", slowStepDown},
		{"stop_block_hold_limit", holdLimitAfterClose},
	}
	for _, form := range []string{"block", "lead", "elect"} {
		all = append(all,
			scenario{"stop_" + form, func(e *env) { closeWaitsForBlock(e, form) }},
			scenario{"stop_" + form + "_slow", func(e *env) { closeGivesUp(e, form) }})
	}
	for _, form := range []string{"block", "lead"} {
		all = append(all, scenario{"stop_" + form + "_inside", func(e *env) { closeInsideBlock(e, form) }})
	}
	return all
}

// working returns a worker in mode "work" that holds the lock, its token, and the token of a waiter.
func (e *env) working(form string, ttl time.Duration, options ...string) (w *worker, token, next int64) {
	e.Helper()
	e.connect(3)
	w = e.spawn("work", "holder", ttl, append(options, "form="+form)...)
	w.send("start")
	return w, w.token("acquired"), e.enqueue()
}

// expectBoth waits for two events in either order.
func (w *worker) expectBoth(one, other string) {
	w.e.Helper()
	switch ev := w.next(); ev.kind {
	case one:
		w.expect(other)
	case other:
		w.expect(one)
	default:
		w.e.Fatalf("%s printed %q, want %q and %q", w.id, ev.kind+" "+ev.text, one, other)
	}
}

func closeWaitsForBlock(e *env, form string) {
	w, token, next := e.working(form, longTTL, "listener=print")
	w.wantReport("acquired", 0)
	w.send("close")
	w.expect("stopping")
	w.quiet(3 * time.Second)
	e.wantQueue(token, next)
	w.send("release")
	w.expectBoth("done", "closed")
	e.wantQueue(next)
	w.wantReport("released", 0)
	w.wantNoReport()
}

// closeGivesUp has work that outlasts the closing call by more than a TTL.
func closeGivesUp(e *env, form string) {
	w, token, next := e.working(form, shortTTL)
	w.send("close")
	w.expect("stopping")
	w.expect("close_failed")
	w.quiet(shortTTL + expiryLag)
	e.wantQueue(token, next)
	w.release()
	e.awaitQueue(shortTTL/2, next) // sooner than an expiry
}

func closeInsideBlock(e *env, form string) {
	w, token, next := e.working(form, longTTL)
	w.send("close_inside")
	w.expectBoth("stopping", "closed")
	w.quiet(3 * time.Second)
	e.wantQueue(token, next)
	w.release()
	e.awaitQueue(harness.Promptly, next)
}

// holdLimitAfterClose has a block that never exits.
func holdLimitAfterClose(e *env) {
	const bound = 8 * time.Second
	w, token, next := e.working("block", longTTL, fmt.Sprint("hold_at_most_ms=", bound.Milliseconds()))
	w.send("close")
	w.expect("stopping")
	e.wantQueue(token, next)
	e.awaitQueue(bound+harness.Promptly, next)
}

func slowStepDown(e *env) {
	w, token, next := e.working("elect", shortTTL)
	w.send("step_down")
	w.expect("stopping")
	time.Sleep(2*shortTTL + expiryLag)
	e.wantQueue(token, next)
	w.send("release")
	e.await("the resignation", shortTTL/2, func() bool { return e.queue()[0] == next })
}

// closeKeepsGrant has work that outlasts the close by more than a TTL.
func closeKeepsGrant(e *env) {
	w, token, next := e.working("grant", shortTTL, "listener=print")
	w.wantReport("acquired", 0)
	w.send("close")
	w.expectBoth("stopping", "closed")
	w.quiet(shortTTL + expiryLag)
	e.wantQueue(token, next)
	w.wantNoReport()
	w.release()
	e.awaitQueue(shortTTL/2, next) // sooner than an expiry
	w.wantReport("released", shortTTL)
	w.wantNoReport()
}

// closedHolderIsCutOff checks that the close does not hide a later loss from the listener.
func closedHolderIsCutOff(e *env) {
	w, _, next := e.working("grant", shortTTL, "listener=print")
	w.wantReport("acquired", 0)
	w.send("close")
	w.expectBoth("stopping", "closed")
	e.setCut(true)
	w.wantReport("lost", 0, "expired")
	e.awaitQueue(shortTTL, next)
}

func orphanKeepsLock(e *env) {
	w, token, next := e.working("orphan", shortTTL)
	w.quiet(2*shortTTL + expiryLag)
	e.wantQueue(token, next)
}

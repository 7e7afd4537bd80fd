package lock

import (
	"testing"
	"time"
)

func TestReentryWithTheSessionOfTheGrant(t *testing.T) {
	runAll(t, func(e *env) {
		for _, client := range []string{"a", "b", "c", "d"} { // on either shard
			outer := e.take(ask(client))
			for _, wait := range []time.Duration{0, time.Minute} {
				r := &Request{Name: "l", Client: client, ID: wait.String(), Session: outer.Lease, Wait: wait}
				for _, inner := range []*Grant{e.take(r), e.take(r)} {
					if inner.EntryRef != outer.EntryRef || inner.Holds != 2 {
						e.t.Fatalf("%+v, then %+v", outer, inner)
					}
				}
				e.queued("l", 1)
				check(e.t, releaseError(e.Release(e.ctx(), "l", client, outer.Token, r.ID)))
				r.Client, r.Wait = "other", min(wait, time.Second)
				e.notGranted(r)
				e.holds(outer, true)
			}
			e.release(outer)
			e.queued("l", 0)
		}
	})
}

func TestAnotherSessionOfTheClientWaits(t *testing.T) {
	runAll(t, func(e *env) {
		e.grant(1)
		held := e.take(ask("a"))
		e.notGranted(&Request{Name: "l", Client: "a", Session: 1})
		waiter := e.acquire(&Request{Name: "l", Client: "a", Session: 1, Wait: time.Minute})
		e.waits(waiter)
		behind := e.acquire(ask("b"))
		e.release(held)
		e.waits(behind)
		e.release(e.granted(waiter))
		e.granted(behind)
	})
}

package lock

import (
	"context"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// dates is a timeline with the time of each revision that a test has noted. A later note covers the revisions in between.
type dates struct {
	revs  []int64
	times []time.Time
	// Revisions up to missed have an unknown age, as after a restart.
	missed int64
}

func (d *dates) Age(rev int64, now time.Time) (time.Duration, bool) {
	for i, noted := range d.revs {
		if rev <= noted {
			return now.Sub(d.times[i]), rev > d.missed
		}
	}
	return 0, true
}

// pass lets some seconds pass, with a write and a note in each.
func (d *dates) pass(e *env, seconds int) {
	for range seconds {
		d.revs, d.times = append(d.revs, e.put("clock", 0)), append(d.times, time.Now())
		time.Sleep(time.Second)
	}
}

func (e *env) details(position int, timeline Timeline) Details {
	q := e.queue()
	return e.Details(e.ctx(), q, &q.Entries[position], timeline)
}

func (e *env) wantAge(what string, at time.Time, want time.Duration) {
	e.t.Helper()
	if got := time.Since(at); (got - want).Abs() > 2*time.Second {
		e.t.Errorf("%s was %v ago, want %v", what, got, want)
	}
}

func TestDetailsTellTheWaitFromTheTimeHeld(t *testing.T) {
	runBoth(t, func(e *env) {
		var timeline dates
		first := e.take(&Request{Name: "l", Client: "first", TTL: time.Hour})
		waiter := e.acquire(&Request{Name: "l", HolderName: "web:7", TTL: time.Hour, Wait: time.Hour})
		timeline.pass(e, 40)
		e.wantAge("the first grant", e.details(0, &timeline).Granted, 40*time.Second)
		if d := e.details(1, &timeline); !d.Granted.IsZero() || d.Value != "" {
			t.Errorf("a waiter of the lock API has the details %+v", d)
		}
		e.release(first)
		e.granted(waiter)
		timeline.pass(e, 20)
		d := e.details(0, &timeline)
		e.wantAge("the second request", d.Requested, time.Minute)
		e.wantAge("the second grant", d.Granted, 20*time.Second)
		if page, err := e.List(e.ctx(), &ListRequest{Holder: "web:"}); err != nil || len(page.Locks) != 1 {
			t.Errorf("the search by holder name: %+v, %v", page, err)
		}

		// A compaction before the grant changes nothing. After one beyond it, the grant has only a bound.
		compacted := func(second int) Details {
			_, err := e.router.Compact(e.ctx(), &pb.CompactionRequest{Revision: timeline.revs[second], Physical: true})
			check(t, err)
			return e.details(0, &timeline)
		}
		e.wantAge("the grant after a compaction", compacted(30).Granted, 20*time.Second)
		d = compacted(50)
		if !d.Granted.IsZero() || d.Requested.IsZero() {
			t.Errorf("without the history of the grant: %+v", d)
		}
		e.wantAge("the latest possible grant", d.GrantedBy, 10*time.Second)
	})
}

func TestDetailsOfALeader(t *testing.T) {
	runBoth(t, func(e *env) {
		var timeline dates
		e.grant(1)
		value := strings.Repeat("v", MaxMetadata)
		_, err := e.Campaign(e.ctx(), []byte("l"), 1, []byte(value+"cut"))
		check(t, err)
		timeline.pass(e, 10)
		e.peekTimeouts.Store(1) // the local replica lags
		d := e.details(0, &timeline)
		if d.Value != value {
			t.Errorf("the value has %d bytes, want %d", len(d.Value), len(value))
		}
		e.wantAge("the campaign", d.Requested, 10*time.Second)
		e.wantAge("the election", d.Granted, 10*time.Second)
	})
}

func TestTimesAreBoundedAfterARestart(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(1, 2)
		e.lock("l", 1)
		e.lock("l", 2)
		var timeline dates
		timeline.pass(e, 10)
		timeline.missed = timeline.revs[0]
		holder, waiter := e.details(0, &timeline), e.details(1, &timeline)
		if !holder.Granted.IsZero() || !waiter.Requested.IsZero() || !waiter.GrantedBy.IsZero() {
			t.Errorf("got %+v and %+v", holder, waiter)
		}
		e.wantAge("the latest possible grant", holder.GrantedBy, 10*time.Second)
		e.wantAge("the latest possible request", waiter.RequestedBy, 10*time.Second)
	})
}

func TestTimesReadOnlyIfTheyMust(t *testing.T) {
	run(t, whole, func(e *env) {
		e.take(&Request{Name: "l", TTL: time.Hour})
		var timeline dates
		times := func(ctx context.Context) (Times, int64) {
			q := e.queue()
			e.peeks.Store(0)
			return e.Times(ctx, q.Name, q.Revision, &q.Entries[0], &timeline), e.peeks.Load()
		}
		if got, reads := times(e.ctx()); got.Granted.IsZero() || reads != 0 {
			t.Errorf("a new holder: %+v after %d reads", got, reads)
		}
		timeline.pass(e, 10)
		if got, reads := times(e.ctx()); got.Granted.IsZero() || reads != 1 {
			t.Errorf("a holder that did not wait: %+v after %d reads", got, reads)
		}
		ended, cancel := context.WithCancel(e.ctx())
		cancel()
		if got, reads := times(ended); !got.Granted.IsZero() || got.Requested.IsZero() || reads != 0 {
			t.Errorf("without time: %+v after %d reads", got, reads)
		}
	})
}

func TestOnlyTheFirstHoldersAreDated(t *testing.T) {
	run(t, whole, func(e *env) {
		e.takeShared(maxDated+1, 0)
		if last, next := e.details(maxDated-1, new(dates)), e.details(maxDated, new(dates)); last.Granted.IsZero() || !next.Granted.IsZero() {
			t.Errorf("got %+v and %+v", last, next)
		}
	})
}

func TestHolderNameIsBounded(t *testing.T) {
	run(t, whole, func(e *env) {
		_, err := e.Acquire(e.ctx(), &Request{Name: "l", TTL: time.Hour, HolderName: strings.Repeat("n", MaxClient+1)})
		e.invalid(err, "holder_name")
	})
}

func TestMayBeEntry(t *testing.T) {
	for key, want := range map[string]bool{
		"a/1f": true, "a/b/1f": true, "a/20": false, clientKey("a/", "client"): true,
		"1f": false, "/1f": false, "a/": false, "a/name": false, "a/1f-2e": false,
	} {
		if got := MayBeEntry([]byte(key), 0x1f); got != want {
			t.Errorf("%q: got %t, want %t", key, got, want)
		}
	}
}

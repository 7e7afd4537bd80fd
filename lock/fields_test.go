package lock

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/test/direct"
)

func (e *env) invalid(err error, field string) {
	e.t.Helper()
	var wrong *FieldError
	if !errors.As(err, &wrong) || wrong.Field != field {
		e.t.Errorf("got %v, want an error for %s", err, field)
	}
}

func (e *env) put(key string, lease int64) (rev int64) {
	e.t.Helper()
	resp, err := direct.To(e.router).Put(e.ctx(), &pb.PutRequest{Key: []byte(key), Value: []byte("v"), Lease: lease})
	check(e.t, err)
	return resp.Header.Revision
}

func (e *env) queue() *Queue {
	e.t.Helper()
	q, err := e.Get(e.ctx(), "l")
	check(e.t, err)
	return q
}

func TestWaiterCannotRenew(t *testing.T) {
	runAll(t, func(e *env) {
		e.take(ask("a"))
		e.waits(e.acquire(ask("b")))
		if _, err := e.Renew(e.ctx(), "l", "b", e.queue().Waiters()[0].Token, 0); !errors.Is(err, ErrNotHolder) {
			e.t.Errorf("got %v", err)
		}
	})
}

func TestOtherKeysAreNotQueued(t *testing.T) {
	runAll(t, func(e *env) {
		e.grant(1, 2)
		w := e.watch(0)
		nested := e.take(&Request{Name: "l/b", TTL: time.Hour})
		for _, token := range []int64{nested.Token, e.put("l/config/url", 0), e.put("l/plain", 0), e.put("l/service", 1), e.put("l/1", 0)} {
			e.holds(&Grant{Name: "l", Token: token}, false)
			check(e.t, releaseError(e.Release(e.ctx(), "l", "", token, "")))
			_, err := e.Renew(e.ctx(), "l", "", token, 0)
			if forced := e.ForceRelease(e.ctx(), "l", token, "r"); !errors.Is(forced, ErrNotHolder) || !errors.Is(err, ErrNotHolder) {
				e.t.Errorf("token %d: force-release %v, renewal %v", token, forced, err)
			}
		}
		e.refused(e.acquire(&Request{Name: "l", Session: 1}), ErrOtherClient) // its key is the plain l/1
		if told := w.heard(); len(told) > 0 {
			e.t.Errorf("the watch reported %q", told)
		}
		first, second := e.take(&Request{Name: "l", TTL: time.Hour}), e.acquire(ask("b"))
		e.waits(second)
		e.release(first)
		e.release(e.granted(second))
		e.queued("l", 5)
		e.wantWaiting(e.lock("l", 2)) // as in etcd
		w.cancel()
	})
}

func TestForceReleaseOfCandidate(t *testing.T) {
	runBoth(t, func(e *env) {
		e.grant(1, 9)
		c, err := e.Campaign(e.ctx(), []byte("l"), 1, []byte("leader"))
		check(e.t, err)
		ctx, cancel := context.WithCancel(e.ctx())
		defer cancel()
		var seen []string
		go e.Observe(ctx, []byte("l"), func(kv *mvccpb.KeyValue, _ int64) error {
			seen = append(seen, string(kv.Value))
			return nil
		})
		next, live := e.lock("l", 9), e.watch(0)
		e.wantWaiting(next)
		check(e.t, e.ForceRelease(e.ctx(), "l", c.Token, "stuck"))
		held := e.wantHeld(next)
		if !slices.Equal(seen, []string{"leader", ""}) {
			e.t.Errorf("the observer saw %q", seen)
		}
		for _, w := range []*watching{live, e.watch(c.Token)} {
			if told := w.heard(); !slices.Contains(told, "released  stuck") || len(told) != 5 {
				e.t.Errorf("the watch reported %q", told)
			}
			w.cancel()
		}
		for rev := c.Token; rev <= held.Header.Revision; rev++ {
			_, err := e.router.Compact(e.ctx(), &pb.CompactionRequest{Revision: rev, Physical: true})
			check(e.t, err)
			resp, err := e.router.Range(e.ctx(), &pb.RangeRequest{Key: []byte(c.Key + reasonSuffix), Revision: rev})
			if err != nil || len(resp.Kvs) > 0 {
				e.t.Errorf("the reason's key at revision %d: %v, %v", rev, resp, err)
			}
		}
	})
}

func TestDelaySurvivesSessionRenewalsAndCanBeLifted(t *testing.T) {
	runAll(t, func(e *env) {
		g := e.take(delayed("a"))
		for range 5 {
			time.Sleep(8 * time.Second)
			_, err := e.RenewSession(e.ctx(), g.Lease)
			check(e.t, err)
		}
		time.Sleep(28 * time.Second)
		try := &Request{Name: "l", TTL: time.Minute}
		if q := e.notGranted(try).Queue; q.Delayed == nil || q.Delayed.Token != g.Token {
			e.t.Fatalf("%+v", q)
		}
		check(e.t, e.ForceRelease(e.ctx(), "l", g.Token, "confirmed dead"))
		e.take(try)
	})
}

func TestReentryHonoursFields(t *testing.T) {
	runBoth(t, func(e *env) {
		outer := e.take(delayed("a"))
		inner := e.take(&Request{Name: "l", Client: "a", TTL: 30 * time.Second, Delay: 30 * time.Second, Metadata: "m"})
		shorter := e.take(ask("a"))
		if inner.TTL != 30*time.Second || shorter.TTL != inner.TTL || inner.Lease != outer.Lease {
			e.t.Errorf("%+v, then %+v, then %+v", outer, inner, shorter)
		}
		time.Sleep(29 * time.Second)
		if h := e.queue().Holders(); len(h) != 1 || h[0].Metadata != "m" {
			e.t.Errorf("%+v", h)
		}
		time.Sleep(30 * time.Second)
		if e.queue().Delayed == nil {
			e.t.Error("the longer delay was ignored")
		}
		time.Sleep(2 * time.Second)
		e.take(ask("a"))
		_, err := e.Acquire(e.ctx(), delayed("a"))
		e.invalid(err, "lock_delay_ms")
	})
}

func TestReentryNamesADelayThatCannotGrow(t *testing.T) {
	runInSteps(t, func(e *env) {
		r := delayed("a")
		e.take(r)
		r.Delay *= 2
		_, err := e.Acquire(e.ctx(), r)
		e.invalid(err, "lock_delay_ms")
	})
}

func TestSessionLimitsLeaseTime(t *testing.T) {
	run(t, whole, func(e *env) {
		e.grant(1)
		_, err := e.Acquire(e.ctx(), &Request{Name: "l", Session: 1, TTL: 2 * time.Hour})
		e.invalid(err, "lease_time_ms")
		g := e.take(&Request{Name: "l", Session: 1, TTL: time.Hour})
		_, err = e.Renew(e.ctx(), "l", "", g.Token, 2*time.Hour)
		e.invalid(err, "extend_time_ms")
		e.refused(e.acquire(&Request{Name: "l", Session: 2}), ErrNoSession)
	})
}

func TestIdleWatchResumesAfterCompaction(t *testing.T) {
	runBoth(t, func(e *env) {
		w := e.watch(0)
		e.put("a", 0)
		rev := e.put("z", 0)
		time.Sleep(progressInterval + time.Second)
		w.cancel()
		<-w.done
		_, err := e.router.Compact(e.ctx(), &pb.CompactionRequest{Revision: rev, Physical: true})
		check(e.t, err)
		resumed := e.watch(w.last + 1)
		defer resumed.cancel()
		e.take(ask("a"))
		if told := resumed.heard(); !slices.Equal(told, []string{"queued a", "granted a"}) {
			e.t.Errorf("after revision %d: %q", w.last, told)
		}
	})
}

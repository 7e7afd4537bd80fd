package hedge

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestHedgesFollowLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(Pacer)
		request := func(first, others time.Duration, firstErr error) (attempts int32, took time.Duration) {
			var n atomic.Int32
			began := time.Now()
			_, _ = Do(t.Context(), p, func(ctx context.Context) (_ int, err error) {
				d := others
				if n.Add(1) == 1 {
					d, err = first, firstErr
				}
				select {
				case <-time.After(d):
					return 0, err
				case <-ctx.Done():
					return 0, ctx.Err()
				}
			})
			return n.Load(), time.Since(began)
		}
		for i := range 5 {
			if n, _ := request(3*time.Second, 3*time.Second, nil); i > 2 && n != 1 {
				t.Errorf("a slow cluster got %d attempts of request %d", n, i)
			}
		}
		if _, took := request(0, 0, ErrRetry); took > 2*Delay {
			t.Errorf("a retry after an error took %v", took)
		}
		for range 6 {
			request(time.Hour, 0, nil)
		}
		if _, took := request(time.Hour, 0, nil); took > 2*Delay {
			t.Errorf("a failover from a frozen node took %v", took)
		}
	})
}

func TestOneStallBarelyDelaysAFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := new(Pacer), time.Now()
		time.Sleep(time.Minute)
		for range 100 {
			l.Observe(began)
		}
		after := l.Patience()
		if time.Sleep(2 * memory); after != 3*time.Second || l.Patience() != MinPatience {
			t.Errorf("the patience is %v after a stall, and %v later", after, l.Patience())
		}
	})
}

// stall starts requests that respond only to the attempts for which works returns true.
func stall(ctx context.Context, p *Pacer, requests int, works func(attempt int32) bool) (repeats, done *atomic.Int32) {
	repeats, done = new(atomic.Int32), new(atomic.Int32)
	for range requests {
		go func() {
			var attempts atomic.Int32
			_, _ = Do(ctx, p, func(ctx context.Context) (int, error) {
				n := attempts.Add(1)
				if repeats.Add(min(n-1, 1)); works(n) {
					time.Sleep(10 * time.Millisecond)
				} else {
					<-ctx.Done()
				}
				return 0, ctx.Err()
			})
			done.Add(1)
		}()
	}
	return repeats, done
}

func never(int32) bool { return false }

func TestStalledClientSendsOneProbeAtATime(t *testing.T) {
	for _, requests := range []int{1, 1000} {
		synctest.Test(t, func(t *testing.T) {
			p := new(Pacer)
			for range 1000 {
				p.Observe(time.Now()) // earlier work earns nothing
			}
			repeats, _ := stall(t.Context(), p, requests, never)
			if time.Sleep(5 * time.Second); repeats.Load() != 2 {
				t.Errorf("%d requests caused %d probes, want 2", requests, repeats.Load())
			}
			if time.Sleep(Timeout); int(repeats.Load()) < requests {
				t.Errorf("%d of %d requests were repeated after their timeout", repeats.Load(), requests)
			}
		})
	}
}

func TestEvidenceMovesAllCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repeats, done := stall(t.Context(), new(Pacer), 1000, func(attempt int32) bool { return attempt > 1 })
		if time.Sleep(2 * MinPatience); done.Load() != 1000 || repeats.Load() != 1000 {
			t.Errorf("%d requests have finished with %d repeats", done.Load(), repeats.Load())
		}
	})
}

func TestRepeatsAreAFractionOfTheWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(Pacer)
		repeats, _ := stall(t.Context(), p, 1000, never)
		time.Sleep(time.Second)
		for range 500 {
			p.Observe(time.Now())
		}
		if synctest.Wait(); repeats.Load() != 51 {
			t.Errorf("500 responses permitted %d repeats, want 50 and the first probe", repeats.Load())
		}
	})
}

func TestUnavailableShardDoesNotTakeEveryProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(Pacer)
		stall(t.Context(), p, 1000, never)
		time.Sleep(time.Second)
		_, done := stall(t.Context(), p, 1, func(attempt int32) bool { return attempt > 1 })
		if time.Sleep(3 * time.Second); done.Load() != 1 {
			t.Error("a request for another shard has not left its frozen node")
		}
	})
}

func TestBacklogTimesNothingOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := new(Pacer), time.Now()
		repeats, _ := stall(t.Context(), p, 1000, never)
		for range 30 {
			time.Sleep(time.Second)
			p.Observe(began)
		}
		if repeats.Load() > 7 {
			t.Errorf("%d queued requests were repeated", repeats.Load())
		}
	})
}

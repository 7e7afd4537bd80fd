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
		limits := Limits{Latency: new(Latency)}
		request := func(first, others time.Duration, firstErr error) (attempts int32, took time.Duration) {
			var n atomic.Int32
			began := time.Now()
			_, _ = Within(t.Context(), limits, func(ctx context.Context) (_ int, err error) {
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
		l, began := new(Latency), time.Now()
		time.Sleep(time.Minute)
		for range 100 {
			l.Observe(began)
		}
		after := l.Patience()
		if time.Sleep(2 * latencyMemory); after != time.Second || l.Patience() != Delay {
			t.Errorf("the patience is %v after a stall, and %v later", after, l.Patience())
		}
	})
}

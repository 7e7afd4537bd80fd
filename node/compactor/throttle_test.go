package compactor

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/router"
)

func TestThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key, size := []byte("l/1"), int64(600)
		acquire := &lockcmd.Command{Key: key, Ops: []*lockcmd.Op{{Key: key}}}
		th := &throttle{quota: 800, size: func() int64 { return size }}
		expect := func(c *lockcmd.Command, at int64, want time.Duration) {
			t.Helper()
			size = at
			began := time.Now()
			if err := th.admit(t.Context(), router.Single, c); err != nil || time.Since(began) != want {
				t.Errorf("%v waited %v at size %d, want %v: %v", c, time.Since(began), at, want, err)
			}
			if errors.Is(th.admit(t.Context(), router.Grouped, c), router.ForThrottle) != (want > 0) {
				t.Errorf("a batch treats %v differently at size %d", c, at)
			}
		}
		th.arm()
		expect(acquire, 700, 0)
		th.arm()
		expect(acquire, 750, maxAcquireDelay/2)
		expect(acquire, 900, maxAcquireDelay)
		expect(&lockcmd.Command{Key: key, ModRevision: 5, Ops: acquire.Ops}, 790, 0)
		expect(&lockcmd.Command{Key: key, Ops: []*lockcmd.Op{{Key: key, Delete: true}}}, 790, 0)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if err := th.admit(canceled, router.Single, acquire); !errors.Is(err, context.Canceled) {
			t.Errorf("canceled acquire: %v", err)
		}
		th.disarm()
		expect(acquire, 790, 0)
	})
}

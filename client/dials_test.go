package client

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestDialsAreBounded(t *testing.T) {
	for clients, want := range map[int]int64{1: maxDials, 1000: maxProcessDials} {
		synctest.Test(t, func(t *testing.T) {
			var inFlight, connected atomic.Int64
			all := make([]dials, clients)
			redial := func(try func(context.Context)) {
				for i := range all {
					all[i].start(t.Context(), "unreachable", false, try)
					synctest.Wait()
				}
				time.Sleep(redialSpacing)
			}
			for range 30 {
				redial(func(ctx context.Context) { inFlight.Add(1); <-ctx.Done(); inFlight.Add(-1) })
			}
			if n := inFlight.Load(); n != want {
				t.Errorf("%d clients have %d dials in flight, want %d", clients, n, want)
			}
			connect := func(context.Context) { connected.Add(1) }
			new(dials).start(t.Context(), "reachable", false, connect)
			new(dials).start(t.Context(), "unreachable", true, connect)
			if time.Sleep(redialPause); connected.Swap(0) != 2 {
				t.Error("the dials of one endpoint have blocked another endpoint or an urgent renewal")
			}
			if redial(connect); connected.Load() != int64(clients) {
				t.Errorf("%d of %d clients have connected after the outage", connected.Load(), clients)
			}
		})
	}
}

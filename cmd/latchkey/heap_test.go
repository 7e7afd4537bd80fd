package main

import (
	"log/slog"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestPercent(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		live uint64
		want int
	}{
		{0, 400}, {1, 400}, {10 << 20, 400}, {16 << 20, 400}, {20 << 20, 300}, {32 << 20, 200}, {40 << 20, 150}, {60 << 20, 100}, {64 << 20, 100}, {10 << 30, 100},
	} {
		if got := percent(tc.live, tc.live/2); got != tc.want {
			t.Errorf("percent(%d) = %d, want %d", tc.live, got, tc.want)
		}
	}
	for _, tc := range []struct {
		live, scanned uint64
		want          int
	}{
		{32 << 20, 0, 200}, {128 << 20, 4 << 20, 10}, {128 << 20, 16 << 20, 50}, {1 << 30, 0, 10}, {1 << 30, 128 << 20, 50}, {1 << 30, 256 << 20, 50}, {1 << 30, 1 << 30, 100},
	} {
		if got := percent(tc.live, tc.scanned); got != tc.want {
			t.Errorf("percent(%d, %d) = %d, want %d", tc.live, tc.scanned, got, tc.want)
		}
	}
}

// TestPace grows and shrinks the live heap. It changes the collector of the whole process, so it
// is not parallel. It only reads the percent: the pacer assumes that nothing else sets it.
func TestPace(t *testing.T) {
	p := &pacer{setPercent: debug.SetGCPercent}
	p.follow()
	t.Cleanup(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.setPercent = func(int) int { return 0 }
	})
	settle := func(want int) {
		t.Helper()
		sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		for deadline := time.Now().Add(time.Minute); ; <-time.After(time.Millisecond) {
			runtime.GC() // queues follow, which runs on a goroutine of the runtime
			metrics.Read(sample)
			got := int(sample[0].Value.Uint64())
			if got == want {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("the percent is %d with %+v, want %d", got, readHeap(), want)
			}
		}
	}
	settle(mostPercent)
	pointers := make([]*byte, 2*room/8)
	settle(defaultPercent)
	runtime.KeepAlive(pointers)
	plain := make([]byte, 3*room)
	settle(leastPercent)
	runtime.KeepAlive(plain)
	settle(mostPercent)
}

func TestLimitHeap(t *testing.T) {
	const operators = 5 << 30
	before := debug.SetMemoryLimit(-1)
	t.Cleanup(func() { debug.SetMemoryLimit(before) })
	for variable, want := range map[string]int64{"": 800 << 20, "5GiB": operators} {
		t.Setenv("GOMEMLIMIT", variable)
		debug.SetMemoryLimit(operators)
		limitHeap(memlimit.Limit(1000<<20), slog.New(slog.DiscardHandler))
		if got := debug.SetMemoryLimit(-1); got != want {
			t.Errorf("GOMEMLIMIT=%q: the limit is %d, want %d", variable, got, want)
		}
	}
}

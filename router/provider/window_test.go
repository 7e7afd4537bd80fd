package provider

import (
	"testing"
	"testing/synctest"
	"time"
)

// entering returns how long a batch waits for the window.
func entering(t *testing.T, w *Window, full <-chan struct{}) time.Duration {
	t.Helper()
	began := time.Now()
	w.Enter(t.Context(), full)
	return time.Since(began)
}

// fullWindow returns a window with two batches in flight, which has seen the lowest and the recent latency.
func fullWindow(t *testing.T, lowest, recent time.Duration) *Window {
	t.Helper()
	w := new(Window)
	w.lowerFloorLocked(lowest)
	w.NoteBatch(recent)
	for range windowBatches {
		if waited := entering(t, w, nil); waited != 0 {
			t.Fatalf("a batch waited %v although the window had room", waited)
		}
	}
	return w
}

func TestWindowWaitsForTheQueueingDelay(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct{ lowest, recent, want time.Duration }{
		"distant":   {300 * ms, 300 * ms, 0},
		"loaded":    {2 * ms, 9 * ms, 7 * ms},
		"saturated": {2 * ms, time.Second, maxWindowWait},
	} {
		synctest.Test(t, func(t *testing.T) {
			if waited := entering(t, fullWindow(t, tc.lowest, tc.recent), nil); waited != tc.want {
				t.Errorf("%s: waited %v, want %v", name, waited, tc.want)
			}
		})
	}
}

func TestWindowWaitEndsEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, full := fullWindow(t, time.Millisecond, time.Second), make(chan struct{})
		time.AfterFunc(10*time.Millisecond, w.Leave)
		time.AfterFunc(30*time.Millisecond, func() { close(full) })
		if freed, filled := entering(t, w, nil), entering(t, w, full); freed != 10*time.Millisecond || filled != 20*time.Millisecond {
			t.Errorf("waited %v for a batch to end, and %v until the batch was full", freed, filled)
		}
	})
}

func TestWindowLearnsALongerRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := fullWindow(t, time.Millisecond, 300*time.Millisecond)
		for _, want := range []time.Duration{maxWindowWait, 0} {
			time.Sleep(floorPeriod)
			w.NoteBatch(300 * time.Millisecond)
			if waited := entering(t, w, nil); waited != want {
				t.Errorf("waited %v, want %v", waited, want)
			}
		}
	})
}

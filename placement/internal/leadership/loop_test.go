package leadership

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A round that blocks, for example on a slow disk, must not hide that disk.
func TestOnlyRecentSchedulingDelaysCountAsCPUWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var waits []time.Duration
		delay := time.Millisecond
		runRounds(ctx, testElection, func() { time.Sleep(delay) }, func(wait time.Duration) {
			waits = append(waits, wait)
			delay = 0
			time.Sleep(testElection)
		})
		if window := suspectElections * rounds; waits[window-1] != time.Millisecond || waits[window] != 0 {
			t.Errorf("waits: %v", waits)
		}
	})
}

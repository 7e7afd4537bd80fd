package fence

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// A caller waits for all lower tokens, not only for the previous one.
func TestGuardWaitsForEveryLowerToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Guard
		leaveFirst, err := g.Enter(t.Context(), "r", 1)
		if err != nil {
			t.Fatal(err)
		}
		if err := g.Check("r", 2); err != nil {
			t.Fatal(err)
		}
		var entered atomic.Bool
		go func() {
			_, err := g.Enter(t.Context(), "r", 3)
			entered.Store(err == nil)
		}()
		if synctest.Wait(); entered.Load() {
			t.Fatal("token 3 entered while token 1 was inside")
		}
		leaveFirst()
		if synctest.Wait(); !entered.Load() {
			t.Error("token 3 did not enter after token 1 had left")
		}
	})
}

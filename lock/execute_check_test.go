package lock

import (
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/router"
)

// A try-lock has found a queue empty, and another client has taken the lock since. Even if the try-lock's command runs
// as a transaction, its Check must fail.
func TestCommandInStepsKeepsItsCheck(t *testing.T) {
	runInSteps(t, func(e *env) {
		e.grant(0x1, 0x2)
		held := e.wantHeld(e.lock("l", 0x1))
		key := []byte("l/2")
		try := &lockcmd.Command{
			Key: key, Check: &lockcmd.Check{Required: true, Since: held.Token - 1}, Ops: []*lockcmd.Op{{Key: key, Lease: 0x2}},
		}
		result, err := e.execute(e.ctx(), try, router.WithinQuota)
		check(e.t, err)
		if queue := e.keys("l"); result.Status != lockcmd.Stale || !slices.Equal(queue, []string{held.Key}) {
			e.t.Errorf("got %+v and the queue %q, want a stale command and only the holder", result, queue)
		}
		e.unlock(held.Key)
		result, err = e.execute(e.ctx(), try, router.WithinQuota)
		if err != nil || result.Status != lockcmd.Applied {
			e.t.Errorf("after the release: %+v, %v", result, err)
		}
	})
}

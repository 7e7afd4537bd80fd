package compactor

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/router"
)

// maxAcquireDelay is the delay of an acquire at the quota.
const maxAcquireDelay = 500 * time.Millisecond

// throttle slows acquires that outrun the compaction near the quota. Removing a version can cost more than writing it, so a
// saturated node would otherwise reach its quota.
type throttle struct {
	// quota and size, which is that of the store, are in bytes.
	quota int64
	size  func() int64
	// from is the size above which acquires are delayed, or 0 while no compaction is needed.
	from atomic.Int64
}

// arm lets writers use half of the space that is free now at full speed. It has no effect if the throttle is armed.
func (t *throttle) arm() {
	size := t.size()
	t.from.CompareAndSwap(0, min(size+(t.quota-size)/2, t.quota-1))
}

func (t *throttle) disarm() { t.from.Store(0) }

// admit sleeps for a request's delay.
func (t *throttle) admit(ctx context.Context, mode router.Mode, request proto.Message) error {
	c, _ := request.(*lockcmd.Command)
	d := t.delay(c)
	if d == 0 {
		return nil
	}
	if err := mode.MayWait(router.ForThrottle); err != nil {
		return err
	}
	if !timing.Sleep(ctx, d) {
		return context.Cause(ctx)
	}
	return nil
}

// delay is proportional to the excess size for a command that creates a queue entry. Releases and renewals never wait.
func (t *throttle) delay(c *lockcmd.Command) time.Duration {
	from := t.from.Load()
	if from == 0 || !createsEntry(c) {
		return 0
	}
	return time.Duration(min(max(float64(t.size()-from)/float64(t.quota-from), 0), 1) * float64(maxAcquireDelay))
}

func createsEntry(c *lockcmd.Command) bool {
	return c.GetModRevision() == 0 && slices.ContainsFunc(c.GetOps(), func(op *lockcmd.Op) bool {
		return !op.GetDelete() && bytes.Equal(op.GetKey(), c.GetKey())
	})
}

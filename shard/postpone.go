package shard

import (
	"runtime"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/lease"
)

// maxPostponement bounds how long a received but unprocessed keepalive delays an expiry, because it may be unauthorized.
const maxPostponement = 5 * time.Second

// postponeLocked withdraws the expiry of the due leases that have a keepalive pending on this node, and returns the
// others. k.mu must be held.
func (k *keeper) postponeLocked(c *lease.Clock, due []int64) []int64 {
	others := k.d.others.Load()
	if others == nil {
		return due
	}
	queue := *others
	return slices.DeleteFunc(due, func(id int64) bool {
		// A keepalive also renews the lock-delay lease, which must not end first.
		main, delays := keys.DelayedLease(id)
		pending := queue.KeepalivePending(id) || delays && queue.KeepalivePending(main)
		if !pending || c.Overdue(id) >= maxPostponement {
			return false
		}
		c.Withdraw(id)
		return true
	})
}

// keepaliveHops is the number of goroutines that a keepalive passes between the socket and its stream's queue.
const keepaliveHops = 3

// yieldToKeepalives lets runnable goroutines go before an expiry. The scheduler favors a goroutine that a timer has
// woken, so on a saturated node the clock can tick on time while keepalives wait to be read.
func yieldToKeepalives() {
	for range keepaliveHops {
		runtime.Gosched()
	}
}

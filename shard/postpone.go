package shard

import (
	"runtime"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/lease"
)

// maxPostponement bounds how long a received but unprocessed keepalive can delay its lease's expiry. The bound is
// needed because the keepalive may turn out to be unauthorized.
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
		// Postpone a lock-delay lease along with its main lease: the keepalive renews both, and the delay must not expire first.
		main, delays := keys.DelayedLease(id)
		pending := queue.KeepalivePending(id) || delays && queue.KeepalivePending(main)
		if !pending || c.Overdue(id) >= maxPostponement {
			return false
		}
		c.Withdraw(id)
		return true
	})
}

// keepaliveHops is how often to yield before an expiry: once per goroutine between the socket and a stream's keepalive queue.
const keepaliveHops = 3

// yieldToKeepalives lets runnable goroutines go before an expiry. The scheduler favors a goroutine that a timer has
// woken, so on a saturated node the clock can tick on time while keepalives wait to be read.
func yieldToKeepalives() {
	for range keepaliveHops {
		runtime.Gosched()
	}
}

package lease

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

func TestLeaderChangeBarelyProlongsACountdown(t *testing.T) {
	const step, ttl = 200 * time.Millisecond, 50 * time.Minute
	for change := time.Second; change < ttl; change += 97 * time.Second {
		r, c := Record{ID: keys.CountdownNear(int64(change)), TTL: int64(ttl.Seconds())}, NewClock(step)
		c.Grant(0, r.ID, r.TTL)
		var now time.Duration
		for len(c.Due(1)) == 0 {
			now += step
			c.Advance(now)
			for _, checkpoint := range c.CheckpointsDue(1) {
				r.Checkpoint = checkpoint.Remaining
			}
			if now == change {
				c.Start(now, []Record{r})
			}
		}
		if now < ttl || now > ttl+ttl/countdownCheckpoints+time.Second {
			t.Errorf("with a new leader after %v, the lease lasted %v", change, now)
		}
	}
}

package router

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// A transaction waits for a shard without a leader with no keys in hand, so that the other shards go on. Only
// once its decision has been sent do they depend on the home, which alone knows the outcome.

// maxLeaderless is for how long a participant may have no leader while others hold keys. Then these
// are given back, and the next attempt waits there before it holds any.
const maxLeaderless = 500 * time.Millisecond

// whileLed returns a context that ends, with raft.ErrTimeout for its cause, when this node has known no
// leader of d for maxLeaderless. It is not looked at before that time has passed.
func whileLed(ctx context.Context, d *shard.Data) (led context.Context, cancel context.CancelFunc) {
	led, end := context.WithCancelCause(ctx)
	watch := time.AfterFunc(maxLeaderless, func() {
		for led.Err() == nil {
			leader, over := d.Replica().LeaderUntil()
			var tooLong <-chan time.Time
			if leader.ReplicaID == 0 {
				tooLong = time.After(maxLeaderless)
			}
			select {
			case <-over.Done():
			case <-tooLong:
				end(raft.ErrTimeout)
			case <-led.Done():
			}
		}
	})
	return led, func() {
		watch.Stop()
		end(nil)
	}
}

// leaderless reports whether this node knows no leader of d.
func leaderless(d *shard.Data) bool { return d.Replica().Leader().ReplicaID == 0 }

// takeFirst returns the participant that this attempt prepares before the others, nil if all go side by
// side: one without a leader, or else the one at which the attempt before gave up. That one is prepared
// also if it is the home.
func (t *coordinated) takeFirst() (first *shard.Data) {
	first, t.first = t.first, nil
	for _, p := range t.participants {
		if leaderless(p.d) {
			first = p.d
			break
		}
	}
	t.unprepared = t.unprepared && first != t.home
	return first
}

// homeIsLed waits until this node knows a leader of the home, to send the decision to. It returns false
// where that takes too long for the keys that are held, or ctx ends.
func (t *coordinated) homeIsLed(ctx context.Context) bool {
	if !leaderless(t.home) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, maxLeaderless)
	defer cancel()
	return t.home.Replica().AwaitLeader(ctx) == nil
}

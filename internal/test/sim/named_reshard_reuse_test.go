package sim

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/lock"
)

// A split separates about half of the locks from their sessions, and a merge joins them again.
func TestReusedSessionsSurviveReshards(t *testing.T) {
	resharding(t, func(c *cluster) {
		t, first, second := c.tb, c.node(1).member.Locks, c.node(2).member.Locks
		request := func(h lock.Hold) *lock.Request {
			return &lock.Request{Name: h.Name, ID: "r", Session: h.Session, Wait: time.Minute, SoleLock: true}
		}
		holds := make([]lock.Hold, 48)
		for i := range holds {
			name := fmt.Sprintf("b/%c%d", "ax"[i%2], i)
			s, err := first.OpenSession(c.ctx, 10*time.Minute, name)
			if err != nil {
				t.Fatal(err)
			}
			holds[i] = lock.Hold{Name: name, Session: s.ID}
			g, err := first.Acquire(c.ctx, request(holds[i]))
			if err != nil {
				t.Fatal(err)
			}
			holds[i].Token = g.Token
		}
		release := func(holds []lock.Hold, want bool) {
			for _, h := range holds {
				if _, held, err := second.ReleaseChecked(c.ctx, h); held != want || err != nil {
					t.Errorf("the release of %s: held is %v, %v", h.Name, held, err)
				}
			}
		}
		early, late, forced := holds[:16], holds[16:32], holds[32:]
		release(early, true)
		c.splitB().commits()
		for _, h := range late {
			if g, err := second.Acquire(c.ctx, request(h)); err != nil || g.Token != h.Token {
				t.Errorf("the retry of %s: %+v, %v", h.Name, g, err)
			}
			other := request(lock.Hold{Name: "b/y", Session: h.Session})
			if _, err := second.Acquire(c.ctx, other); !errors.Is(err, lock.ErrSessionBusy) {
				t.Errorf("a second lock beside %s: %v", h.Name, err)
			}
		}
		for _, h := range forced {
			if err := first.ForceRelease(c.ctx, h.Name, h.Token, ""); err != nil {
				t.Fatal(err)
			}
		}
		release(holds[:32], true)
		release(forced, false)
		c.node(1).merging("b/m").commits()
		release(holds[:32], true)
		release(forced, false)
	})
}

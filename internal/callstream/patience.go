package callstream

import (
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/hedge"
)

// One timer per stream finds the slow calls, because a timer per call would be a sixth of a client's CPU time.
const (
	// A call is slow if its stream has served nothing for quietTicks.
	quietTicks = 4
	tick       = hedge.Delay / quietTicks
	// busyPatience is how long a call may take on a stream that keeps serving others. Hedging earlier would add to the
	// load that delays it.
	busyPatience = 2 * time.Second
)

// patience has the calls whose Await may not have returned. The stream's mu protects it.
type patience struct {
	calls []*Call
	quiet streak
}

func (s *Stream) timeLocked(c *Call) {
	if s.patience.calls = append(s.patience.calls, c); len(s.patience.calls) == 1 {
		time.AfterFunc(hedge.Jitter(tick), s.findSlow)
	}
}

func (s *Stream) findSlow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &s.patience
	quiet := p.quiet.next(s.progress.Load()) >= quietTicks
	p.calls = slices.DeleteFunc(p.calls, func(c *Call) bool {
		if c.Finished() {
			return true
		}
		c.age += tick
		slow := c.age >= busyPatience || c.age >= hedge.Delay && (quiet || c.waiting.Load())
		if slow {
			close(c.slow)
		}
		return slow
	})
	if len(p.calls) > 0 {
		time.AfterFunc(hedge.Jitter(tick), s.findSlow)
	}
}

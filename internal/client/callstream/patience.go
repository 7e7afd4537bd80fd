package callstream

import (
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// One timer per stream finds the slow calls, because a timer per call would be a sixth of a client's CPU time.
const (
	tick = hedge.Delay / 4
	// busyPatience is how long a call may take on a stream that keeps serving others. Hedging earlier would add to the
	// load that delays it.
	busyPatience = 2 * time.Second
)

// patience has the calls whose Await may not have returned, or that have a place in a window. The stream's mu protects it.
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
	// A call is slow if the stream has served nothing for much longer than usual.
	usual := s.t.config.Latency.Patience()
	quiet := time.Duration(p.quiet.next(s.progress.Load()))*tick >= usual || isClosed(s.failed)
	var expired []*Call
	p.calls = slices.DeleteFunc(p.calls, func(c *Call) bool {
		if c.Finished() {
			return true
		}
		c.age += tick
		if c.age >= max(busyPatience, usual) || c.age >= hedge.Delay && (quiet || c.waiting.Load()) {
			c.wakeLocked()
		}
		if c.age >= busyPatience && c.window != nil {
			expired = append(expired, c)
		}
		return c.window == nil && c.woken
	})
	if len(p.calls) > 0 {
		time.AfterFunc(hedge.Jitter(tick), s.findSlow)
	}
	for _, c := range expired {
		s.overdueLocked(c)
	}
}

package callstream

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// A stream sends only so many acquires and monitors that the server has not answered. A burst, as after a move, thus waits
// in the client, where it times nothing out and delays no renewal or release.
const acquireWindow, monitorWindow = 1024, 128

// stalledAfter is how long an unanswered call keeps its place in a window.
const stalledAfter = 2 * time.Second

// window limits the unanswered calls of one kind. The stream's mu protects it.
type window struct {
	// extra counts the places beyond the usual size, and withheld those that slow answers have taken away.
	size, free, extra, withheld int
	backlog                     []*Call
	// slow is the time of the last slow answer that was no error.
	slow time.Time
}

func newWindow(size int) window { return window{size: size, free: size} }

// offerLocked sends a call, or adds it to the backlog of its window.
func (s *Stream) offerLocked(c *Call) {
	switch {
	case c.request.GetAcquire() != nil:
		c.window = &s.acquires
	case c.request.GetMonitor() != nil:
		c.window = &s.monitors
	}
	if w := c.window; w != nil {
		if w.free == 0 {
			w.backlog = append(w.backlog, c)
			return
		}
		w.free--
	}
	s.sendLocked(c)
}

// answeredLocked frees a call's place in its window. It is idempotent. A slow answer shrinks the window, down to a
// sixteenth, so that releases do not queue behind acquires whose callers will have given up.
func (s *Stream) answeredLocked(c *Call) {
	w := c.window
	if w == nil {
		return
	}
	c.window = nil
	slow := s.heard.Sub(c.began) > stalledAfter/2 && (c.result != nil || c.waiting.Load())
	if slow {
		w.slow = s.heard
	}
	switch {
	case slow && w.extra == 0 && w.withheld < w.size-w.size/16:
		w.withheld++
		return
	case !slow && w.withheld > 0:
		w.withheld--
		s.passLocked(w)
	}
	s.passLocked(w)
}

// stalledLocked frees the place of a call that has had no answer for stalledAfter, unless the node is working through a
// backlog. If the node serves other calls promptly, the call's shard is probably unavailable. The window then grows, so
// that such calls do not hold up those of other shards.
func (s *Stream) stalledLocked(c *Call) {
	if w := c.window; w != nil && time.Since(w.slow) > stalledAfter {
		c.window = nil
		s.passLocked(w)
		w.extra++
		s.passLocked(w)
	}
}

// passLocked gives a free place to the next call. An extra place lasts only while the node keeps up.
func (s *Stream) passLocked(w *window) {
	for len(w.backlog) > 0 && (w.extra == 0 || s.t.config.Pacer.Latency() < hedge.Delay) {
		next := w.backlog[0]
		w.backlog[0], w.backlog = nil, w.backlog[1:]
		if !next.cancelled {
			s.sendLocked(next)
			return
		}
		s.finishLocked(next, context.Canceled)
	}
	if w.extra > 0 {
		w.extra--
	} else {
		w.free++
	}
}

var errUnsent = fmt.Errorf("the lock stream failed before the call was sent: %w", hedge.ErrRetry)

// dropBacklogLocked ends the unsent calls, so that their retries use another stream.
func (s *Stream) dropBacklogLocked() {
	for _, c := range slices.Concat(s.acquires.backlog, s.monitors.backlog) {
		s.finishLocked(c, errUnsent)
	}
	s.acquires.backlog, s.monitors.backlog = nil, nil
}

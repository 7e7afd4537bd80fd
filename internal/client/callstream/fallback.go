package callstream

import "time"

// A client with thousands of holders and waiters cannot afford unary calls and polls for all of them: that load would
// keep every new stream from working. So fallbackBurst of them may fall back at once, and then one per fallbackSpacing.
const (
	fallbackBurst   = 256
	fallbackSpacing = 20 * time.Millisecond
)

// MayFallBack reports whether a request may make a unary attempt or start polling now. Otherwise it should keep trying
// the stream. There is no limit unless the servers are known to serve streams.
func (t *Transport) MayFallBack() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.supported {
		return true
	}
	debt := max(time.Until(t.fallbacksUntil), 0)
	if debt >= fallbackBurst*fallbackSpacing {
		return false
	}
	t.fallbacksUntil = time.Now().Add(debt + fallbackSpacing)
	return true
}

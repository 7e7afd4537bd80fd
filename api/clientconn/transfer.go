package clientconn

import (
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

const (
	// CheckInterval is how often the server checks its budgets.
	CheckInterval = time.Second
	// A transfer has stalled if its connection moves less than minProgress bytes in each of maxQuietChecks intervals.
	minProgress, maxQuietChecks = 64 << 10, 3
	// Traffic of other streams can hide a stall. So a transfer also counts as stalled if it lasts longer than
	// graceChecks + size/bytesPerCheck check intervals.
	graceChecks, bytesPerCheck = 10, 1 << 20
)

// transfer is a request or a response that holds memory until the client has sent or read it.
type transfer struct {
	from *budget.Budget
	// end releases the memory. It may be called any number of times, from any goroutine.
	end func()
	// after is how many bytes the connection had written when a JSON response began, or -1 for other transfers.
	// Until it writes more, the server is still encoding, so the silence does not count as the client's stall.
	after int64
	// checksLeft and quietChecks are protected by conn.mu.
	checksLeft, quietChecks int64
}

// Transfer starts a transfer of size bytes. release is called once when it ends, at the latest when the
// connection closes. c may be nil.
func (c *Conn) Transfer(from *budget.Budget, size int64, release func()) (end func()) {
	return c.track(&transfer{from: from, after: -1}, size, release)
}

// JSONTransfer starts the transfer of a response that has yet to be encoded as JSON. Encoding can take seconds
// on a busy node, so silence before the connection's next write does not count as a stall.
func (c *Conn) JSONTransfer(from *budget.Budget, size int64, release func()) (end func()) {
	t := &transfer{from: from}
	if c != nil {
		t.after = c.written.Load()
	}
	return c.track(t, size, release)
}

func (c *Conn) track(t *transfer, size int64, release func()) (end func()) {
	if c == nil {
		return sync.OnceFunc(release)
	}
	t.checksLeft = graceChecks + size/bytesPerCheck
	t.end = sync.OnceFunc(func() {
		c.mu.Lock()
		delete(c.transfers, t)
		c.mu.Unlock()
		release()
		c.End()
	})
	c.Begin()
	c.mu.Lock()
	if c.transfers == nil {
		c.transfers = make(map[*transfer]struct{})
	}
	c.transfers[t] = struct{}{}
	closed := c.closed
	c.mu.Unlock()
	if closed {
		t.end()
	}
	return t.end
}

// StallsOthers reports whether a stalled transfer holds memory that another connection waits for. It must be called once
// per CheckInterval.
func (c *Conn) StallsOthers() (stalls bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	moved := c.read.Load() + c.written.Load()
	quiet := moved-c.moved < minProgress
	c.moved = moved
	for t := range c.transfers {
		t.checksLeft--
		t.quietChecks++
		if !quiet || c.offered.Load() <= t.after {
			t.quietChecks = 0
		}
		stalls = stalls || (t.quietChecks > maxQuietChecks || t.checksLeft < 0) && t.from.Contended(c.name)
	}
	return stalls
}

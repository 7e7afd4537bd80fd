package api

import (
	"context"
	"net/http"

	"github.com/latchkey-db/latchkey/internal/api/apierr"
)

// reservedConns returns how many connections are reserved for short calls, so that HTTP watches and lock waits
// cannot use them. A lock holder behind a proxy may need a new connection for each renewal.
func reservedConns(limit int) int { return max(limit/8, min(limit/4, 16)) }

// occupy marks the connection as occupied by a long call (a stream or a lock wait) until vacate is called. It is idempotent.
func (c *budgetedCall) occupy() {
	if c.conn == nil || c.long {
		return
	}
	if c.long = true; c.conn.longCalls.Add(1) == 1 {
		c.conn.set.occupied.Add(1)
	}
}

func (c *budgetedCall) vacate() {
	if c.long && c.conn.longCalls.Add(-1) == 0 {
		c.conn.set.occupied.Add(-1)
	}
	c.long = false
}

// beginWait starts a watch or a lock wait, during which the connection can be evicted. It refuses an HTTP call if only
// the connections reserved for short calls are left. It never refuses a gRPC call, because clientv3 would not retry it.
func (c *budgetedCall) beginWait() error {
	c.occupy()
	if c.exchange != nil && c.conn != nil && c.conn.longCalls.Load() == 1 && !c.conn.set.keepReserve(c.conn.host) {
		c.vacate()
		c.exchange.lacksConn.Store(true)
		return apierr.ErrTooManyRequests
	}
	c.unpin()
	return nil
}

// keepReserve reports whether a connection from host may start a watch or lock wait without using the reserve for short calls.
// To make room, it evicts another connection with a stream or lock wait, so that leaked watches do not keep out new waiters.
func (cs *connections) keepReserve(host string) bool {
	if cs.occupied.Load() <= int64(cs.limit-reservedConns(cs.limit)) {
		return true
	}
	cs.mu.Lock()
	victim := cs.evictLocked(host, occupiedConns)
	cs.refusals++
	cs.mu.Unlock()
	if victim != nil {
		_ = victim.Close()
	}
	return victim != nil
}

// closeIfReserved sets "Connection: close" if the request was refused to keep connections free for short calls.
func closeIfReserved(ctx context.Context, header http.Header) {
	if x, ok := ctx.Value(exchangeKey{}).(*exchange); ok && x.lacksConn.Load() {
		header.Set("Connection", "close")
	}
}

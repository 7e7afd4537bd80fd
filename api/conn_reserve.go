package api

import (
	"context"
	"net/http"
)

// reservedConns returns the part of a connection limit that HTTP watches and lock waits leave to short calls.
// A holder behind a proxy may need a new connection for each renewal.
func reservedConns(limit int) int { return max(limit/8, min(limit/4, 16)) }

// occupy counts the call as a stream or a lock wait until vacate. It is idempotent.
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

// beginWait starts a watch or a lock wait, during which the connection can be evicted. It refuses an HTTP call that would
// occupy a reserved connection. It never refuses a gRPC call, because clientv3 would not retry it.
func (c *budgetedCall) beginWait() error {
	c.occupy()
	if c.exchange != nil && c.conn != nil && c.conn.longCalls.Load() == 1 && !c.conn.set.keepReserve(c.conn.host) {
		c.vacate()
		c.exchange.lacksConn.Store(true)
		return errTooManyRequests
	}
	c.unpin()
	return nil
}

// keepReserve reports whether a newly occupied connection from host may stay. It evicts another occupied one if
// necessary, so that leaked watches do not keep out new waiters.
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

// closeIfReserved makes a response close its connection if beginWait has refused the request of ctx.
func closeIfReserved(ctx context.Context, header http.Header) {
	if x, ok := ctx.Value(exchangeKey{}).(*exchange); ok && x.lacksConn.Load() {
		header.Set("Connection", "close")
	}
}

package clientconn

// Use is one call's use of its connection. It determines whether the connection can be evicted. Its methods do nothing
// if the connection is unknown. It is not safe for concurrent use.
type Use struct {
	conn *Conn
	// pinned is set while the call protects its connection from eviction. long is set while it is a stream or a lock wait.
	pinned, long bool
}

// BeginCall counts a call as in flight, and pins the connection so that it is not evicted. It returns false if the
// connection is already evicted. Otherwise the caller must call End on the result. c may be nil.
func (c *Conn) BeginCall() (_ Use, ok bool) {
	u := Use{conn: c}
	u.pin()
	if c != nil && !u.pinned {
		return Use{}, false
	}
	c.Begin()
	return u, true
}

// Split begins another call in the same state as u. The caller must call End on the result.
func (u *Use) Split() Use {
	one := Use{conn: u.conn}
	one.conn.Begin()
	if u.pinned {
		one.pin()
	}
	if u.long {
		one.Occupy()
	}
	return one
}

// End ends the call.
func (u *Use) End() {
	u.conn.End()
	u.vacate()
	u.Unpin()
}

// pin keeps the connection from being evicted until Unpin, unless it is already evicted.
func (u *Use) pin() {
	if u.conn == nil {
		return
	}
	pins := u.conn.pins.Add(1)
	u.pinned = pins > 0
}

// Unpin allows the connection's eviction, during a wait of unknown length that the client can resume. It is idempotent.
func (u *Use) Unpin() {
	if u.pinned {
		u.pinned = false
		u.conn.pins.Add(-1)
	}
}

// Occupy marks the connection as occupied by a long call (a stream or a lock wait) until End. It is idempotent.
func (u *Use) Occupy() {
	if u.conn == nil || u.long {
		return
	}
	u.long = true
	calls := u.conn.longCalls.Add(1)
	if calls == 1 {
		u.conn.set.occupied.Add(1)
	}
}

func (u *Use) vacate() {
	if !u.long {
		return
	}
	u.long = false
	calls := u.conn.longCalls.Add(-1)
	if calls == 0 {
		u.conn.set.occupied.Add(-1)
	}
}

// BeginWait starts a watch or a lock wait, during which the connection can be evicted. If the call is refusable, BeginWait
// returns false rather than use a connection that is reserved for short calls.
func (u *Use) BeginWait(refusable bool) bool {
	u.Occupy()
	if refusable && u.conn != nil && u.conn.longCalls.Load() == 1 && !u.conn.set.keepReserve(u.conn.host) {
		u.vacate()
		return false
	}
	u.Unpin()
	return true
}

// reservedConns returns how many connections are reserved for short calls, so that HTTP watches and lock waits
// cannot use them. A lock holder behind a proxy may need a new connection for each renewal.
func reservedConns(limit int) int { return max(limit/8, min(limit/4, 16)) }

// keepReserve reports whether a connection from host may start a watch or lock wait without using the reserve for short calls.
// To make room, it evicts another connection with a stream or lock wait, so that leaked watches do not keep out new waiters.
func (cs *Set) keepReserve(host string) bool {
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

package clientconn

import (
	"cmp"
	"math"
	"time"
)

const (
	// minIdle is how long after its last call a connection can be evicted. It gives a new connection time for its
	// first call, and bounds the churn of clients that reconnect at once.
	minIdle = time.Second
	// holderIdle is how long a lock holder's idle connection is spared from eviction. Over HTTP it is idle between renewals.
	holderIdle = time.Minute
	// A client host must leave 1/otherHostsPart of the connection limit to others. Otherwise it could shut out
	// all other hosts by keeping its connections pinned.
	otherHostsPart = 16
	// evicted is the pin count of an evicted connection. It is so negative that every later attempt to pin fails.
	evicted = math.MinInt64 / 2
)

// evictionCost is what a client loses with its connection.
type evictionCost int

const (
	costsNothing evictionCost = iota
	costsWatch
	// costsWait means that eviction interrupts a lock wait or a transfer.
	costsWait
	// costsRenewal means that a lock holder would have to reconnect for its next renewal.
	costsRenewal
)

// evictable is a connection that could make room. The zero value is none.
type evictable struct {
	conn *Conn
	cost evictionCost
	idle time.Duration
	// siblings counts the open connections from the same client host.
	siblings int
}

// or returns the better eviction victim of e and other. It prefers an idle connection, then the client host
// with more connections, then the lower eviction cost.
func (e evictable) or(other evictable) evictable {
	if e.conn == nil || other.conn == nil {
		return cmp.Or(e, other)
	}
	age := cmp.Compare(other.idle, e.idle)
	if e.cost == costsWait {
		age = -age // among lock waiters, evict the one that has waited for the shortest time
	}
	busy := cmp.Compare(min(e.cost, costsWatch), min(other.cost, costsWatch))
	if cmp.Or(busy, cmp.Compare(other.siblings, e.siblings), cmp.Compare(e.cost, other.cost), age) <= 0 {
		return e
	}
	return other
}

// candidates selects the connections from which a victim is chosen.
type candidates int

const (
	allConns candidates = iota
	occupiedConns
)

// evictLocked removes a victim and returns it for the caller to close, or returns nil.
func (cs *Set) evictLocked(host string, among candidates) *Conn {
	victim := cs.victimLocked(host, among)
	if victim == nil || !victim.pins.CompareAndSwap(0, evicted) {
		return nil
	}
	cs.removeLocked(victim)
	return victim
}

// victimLocked returns the connection to evict for a new one from host, or nil. If host uses more than half of
// the connection limit, the victim must be from host too. Lock holders' connections are spared unless they fill
// more than half of the limit, as can happen if clients leak them.
func (cs *Set) victimLocked(host string, among candidates) *Conn {
	var ordinary, holder evictable
	now, holders, onlyOwn := time.Now(), 0, cs.hosts[host] > cs.limit/2
	for c := range cs.open {
		last := time.Duration(c.lastCall.Load())
		e := evictable{conn: c, idle: now.Sub(c.opened) - last}
		if c.pins.Load() != 0 || e.idle < minIdle || onlyOwn && c.host != host || among == occupiedConns && c.longCalls.Load() == 0 {
			continue
		}
		holds := e.idle < holderIdle && c.holder.Load()
		switch {
		case last == 0:
			return c // a connection that has never made a call is evicted first
		case c.watches.Load() > 0:
			e.cost = costsWatch
		case c.calls.Load() > 0:
			e.cost = costsWait
		case holds:
			e.cost = costsRenewal
		}
		e.siblings = cs.hosts[c.host]
		if holds {
			holder, holders = holder.or(e), holders+1
		} else {
			ordinary = ordinary.or(e)
		}
	}
	if holders > cs.limit/2 {
		return ordinary.or(holder).conn
	}
	return ordinary.conn
}

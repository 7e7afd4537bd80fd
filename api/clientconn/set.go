package clientconn

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// waitPerConn bounds the average time that a listener at the connection limit waits for room for each admitted
// connection. The accept backlog therefore drains at 500 connections a second or more.
const waitPerConn = 2 * time.Millisecond

// Set is the open client connections of a server. It is safe for concurrent use.
type Set struct {
	limit int
	// unnamed numbers the connections that have no remote address.
	unnamed atomic.Uint64
	// occupied counts the connections that have a stream or a lock wait.
	occupied atomic.Int64
	// freed wakes a listener that waits for room.
	freed chan struct{}

	// mu protects the fields below.
	mu   sync.Mutex
	open map[*Conn]struct{}
	// hosts counts the open connections by remote host.
	hosts map[string]int
	// refusals counts evicted and rejected connections.
	refusals uint64
}

// NewSet returns a set with the connection limit of budgets, to which it reports its usage.
func NewSet(budgets *budget.Set) *Set {
	cs := &Set{
		limit: cmp.Or(int(budgets.Limits.Connections), math.MaxInt), open: make(map[*Conn]struct{}), hosts: make(map[string]int),
		freed: make(chan struct{}, 1),
	}
	budgets.Report(cs.usage)
	return cs
}

// admit adds a connection, and evicts another if necessary. It reports whether there was room.
func (cs *Set) admit(c *Conn) bool {
	var victim *Conn
	cs.mu.Lock()
	if len(cs.open) >= cs.limit || cs.hosts[c.host] >= cs.limit-cs.limit/otherHostsPart {
		victim = cs.evictLocked(c.host, allConns)
		if victim == nil {
			cs.mu.Unlock()
			return false
		}
		cs.refusals++
	}
	c.opened = time.Now()
	cs.open[c] = struct{}{}
	cs.hosts[c.host]++
	cs.mu.Unlock()
	if victim != nil {
		_ = victim.Close()
	}
	return true
}

func (cs *Set) removeLocked(c *Conn) {
	if _, ok := cs.open[c]; !ok {
		return
	}
	delete(cs.open, c)
	cs.hosts[c.host]--
	if cs.hosts[c.host] == 0 {
		delete(cs.hosts, c.host)
	}
}

// awaitRoom waits until a connection has closed or may have become evictable, and returns how long that took.
func (cs *Set) awaitRoom() time.Duration {
	began := time.Now()
	select {
	case <-cs.freed:
	case <-time.After(minIdle / 20):
	}
	return time.Since(began)
}

// All returns the open connections.
func (cs *Set) All() []*Conn {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.Collect(maps.Keys(cs.open))
}

// usage counts the connections by remote host.
func (cs *Set) usage() budget.Usage {
	cs.mu.Lock()
	u := budget.Usage{Name: "connections", Limit: int64(cs.limit), Used: int64(len(cs.open)), Refusals: cs.refusals}
	clients := make([]budget.ClientUsage, 0, len(cs.hosts))
	for host, n := range cs.hosts {
		clients = append(clients, budget.ClientUsage{Client: budget.Client{Conn: cmp.Or(host, "local")}, Held: int64(n)})
	}
	cs.mu.Unlock()
	u.Heaviest = budget.Heaviest(clients)
	return u
}

// Listen returns a wrapper of l that admits its connections to the set.
func (cs *Set) Listen(l net.Listener) net.Listener { return &trackedListener{Listener: l, conns: cs} }

// trackedListener admits connections to the server's set.
type trackedListener struct {
	net.Listener

	conns *Set
	// delay estimates how long the connection limit has held up the accept backlog. It grows while Accept waits for room. It
	// shrinks while the backlog is empty, and by waitPerConn for each admitted connection.
	delay time.Duration
}

// Accept returns the next connection, and waits for room if the server is at its connection limit. Once the backlog's delay reaches
// minIdle, it closes excess connections instead, so that their clients try another node. It is not safe for concurrent use.
func (l *trackedListener) Accept() (net.Conn, error) {
	for {
		began := time.Now()
		raw, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		l.delay = max(l.delay-time.Since(began), 0)
		c := &Conn{Conn: raw, set: l.conns, name: raw.RemoteAddr().String()}
		c.host = HostOf(c.name)
		if c.host == "" { // the clients of a Unix socket have no addresses
			c.name = fmt.Sprint(raw.RemoteAddr().Network(), "#", l.conns.unnamed.Add(1))
		}
		admitted := l.conns.admit(c)
		for !admitted && l.delay < minIdle {
			l.delay += l.conns.awaitRoom()
			admitted = l.conns.admit(c)
		}
		if admitted {
			l.delay -= waitPerConn
			return c, nil
		}
		l.conns.mu.Lock()
		l.conns.refusals++
		l.conns.mu.Unlock()
		_ = raw.Close()
	}
}

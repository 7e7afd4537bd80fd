package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// waitPerConn bounds the average time that a listener at the connection limit waits for room for each admitted
// connection. The accept backlog therefore drains at 500 connections a second or more.
const waitPerConn = 2 * time.Millisecond

// connections are the open client connections of a server.
type connections struct {
	limit int
	// unnamed numbers the connections that have no remote address.
	unnamed atomic.Uint64
	// occupied counts the connections that have a stream or a lock wait.
	occupied atomic.Int64
	// freed wakes a listener that waits for room.
	freed chan struct{}

	// mu protects the fields below.
	mu   sync.Mutex
	open map[*conn]struct{}
	// hosts counts the open connections by remote host.
	hosts map[string]int
	// refusals counts evicted and rejected connections.
	refusals uint64
}

func newConnections(budgets *budget.Set) *connections {
	cs := &connections{
		limit: cmp.Or(int(budgets.Limits.Connections), math.MaxInt), open: make(map[*conn]struct{}), hosts: make(map[string]int),
		freed: make(chan struct{}, 1),
	}
	budgets.Report(cs.usage)
	return cs
}

// admit adds a connection, and evicts another if necessary. It reports whether there was room.
func (cs *connections) admit(c *conn) bool {
	var victim *conn
	cs.mu.Lock()
	if len(cs.open) >= cs.limit || cs.hosts[c.host] >= cs.limit-cs.limit/otherHostsPart {
		if victim = cs.evictLocked(c.host, allConns); victim == nil {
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

func (cs *connections) removeLocked(c *conn) {
	if _, ok := cs.open[c]; !ok {
		return
	}
	delete(cs.open, c)
	if cs.hosts[c.host]--; cs.hosts[c.host] == 0 {
		delete(cs.hosts, c.host)
	}
}

// awaitRoom waits until a connection has closed or may have become evictable, and returns how long that took.
func (cs *connections) awaitRoom() time.Duration {
	began := time.Now()
	select {
	case <-cs.freed:
	case <-time.After(minIdle / 20):
	}
	return time.Since(began)
}

func (cs *connections) all() []*conn {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.Collect(maps.Keys(cs.open))
}

// usage counts the connections by remote host.
func (cs *connections) usage() budget.Usage {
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

// trackedListener admits connections to the server's set.
type trackedListener struct {
	net.Listener

	conns *connections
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
		c := &conn{Conn: raw, set: l.conns, name: raw.RemoteAddr().String()}
		if c.host = hostOf(c.name); c.host == "" { // the clients of a Unix socket have no addresses
			c.name = fmt.Sprint(raw.RemoteAddr().Network(), "#", l.conns.unnamed.Add(1))
		}
		admitted := l.conns.admit(c)
		for ; !admitted && l.delay < minIdle; admitted = l.conns.admit(c) {
			l.delay += l.conns.awaitRoom()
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

// conn is a client's connection.
type conn struct {
	net.Conn

	set *connections
	// name identifies the connection in budgets.
	name, host string
	opened     time.Time
	// onlyHTTP2 is set during the TLS handshake if the client offers HTTP/2 but not HTTP/1.1.
	onlyHTTP2 bool
	// login is the last valid token that the connection sent.
	login atomic.Pointer[login]
	// holder is set once the connection has asked for a lease or a lock, or made an urgent call, so it probably holds leases.
	holder atomic.Bool
	// calls counts the calls, streams and transfers in flight. lastCall is the time of the last activity, in nanoseconds since
	// the connection opened, or 0 if there was none. It is updated when an idle connection becomes busy and when a call ends.
	calls, lastCall atomic.Int64
	// pins counts the calls that keep the connection from being evicted, and watches its event streams.
	pins, watches atomic.Int64
	// longCalls counts the connection's open streams and the calls that wait for a lock.
	longCalls atomic.Int64
	// read and written count the bytes transferred. offered is like written, but includes a Write that has not returned yet.
	read, written, offered atomic.Int64

	// mu protects the fields below.
	mu        sync.Mutex
	transfers map[*transfer]struct{}
	closed    bool
	// moved is the total of bytes read and written, as of the last check for stalled transfers.
	moved int64
}

// begin counts the connection as busy until end. c may be nil.
func (c *conn) begin() {
	if c != nil && c.calls.Add(1) == 1 {
		c.touch()
	}
}

func (c *conn) end() {
	if c != nil {
		c.touch()
		c.calls.Add(-1)
	}
}

func (c *conn) touch() { c.lastCall.Store(max(1, int64(time.Since(c.opened)))) }

// Read counts the bytes read, for stall detection.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.read.Add(int64(n))
	return n, err
}

// Write counts the bytes written, for stall detection. It splits a large write so that its progress shows.
func (c *conn) Write(p []byte) (written int, err error) {
	c.offered.Add(int64(len(p)))
	for written < len(p) && err == nil {
		var n int
		n, err = c.Conn.Write(p[written:min(len(p), written+minProgress)])
		c.written.Add(int64(n))
		written += n
	}
	return written, err
}

// Close closes the connection and ends its transfers: gRPC does not free the unsent buffers of a closed connection.
func (c *conn) Close() error {
	c.set.mu.Lock()
	c.set.removeLocked(c)
	c.set.mu.Unlock()
	select {
	case c.set.freed <- struct{}{}:
	default:
	}
	c.mu.Lock()
	c.closed = true
	transfers := slices.Collect(maps.Keys(c.transfers))
	c.mu.Unlock()
	for _, t := range transfers {
		t.end()
	}
	return c.Conn.Close()
}

// connAddr is a local address that also points to its connection. gRPC and net/http pass the local address to
// handlers, even through TLS and multiplexers, so a handler can use it to find its connection.
type connAddr struct {
	net.Addr

	conn *conn
}

// LocalAddr returns a connAddr.
func (c *conn) LocalAddr() net.Addr { return &connAddr{Addr: c.Conn.LocalAddr(), conn: c} }

// grpcConn returns the connection of a gRPC call, or nil if the call serves an HTTP request.
func grpcConn(ctx context.Context) *conn {
	if p, ok := peer.FromContext(ctx); ok {
		return connAt(p.LocalAddr)
	}
	return nil
}

// httpConn returns the connection of a request, or nil if another server accepted it.
func httpConn(r *http.Request) *conn { return connAt(r.Context().Value(http.LocalAddrContextKey)) }

func connAt(local any) *conn {
	if addr, ok := local.(*connAddr); ok {
		return addr.conn
	}
	return nil
}

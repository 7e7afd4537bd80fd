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

	"github.com/latchkey-db/latchkey/internal/budget"
)

const (
	// minIdle is how long a connection must be idle to be evicted. It gives a new connection time for its first
	// call, and bounds the churn of clients that reconnect at once.
	minIdle = time.Second
	// holderIdle replaces minIdle for the connection of a holder, which over HTTP is idle between renewals.
	holderIdle = time.Minute
	// evicted is added to the calls of an evicted connection, so that none can begin.
	evicted = math.MinInt64 / 2
)

// connections are the open client connections of a server.
type connections struct {
	limit int
	// unnamed numbers the connections that have no remote address.
	unnamed atomic.Uint64

	// mu protects the fields below.
	mu   sync.Mutex
	open map[*conn]struct{}
	// refusals counts evicted and rejected connections.
	refusals uint64
}

func newConnections(budgets *budget.Set) *connections {
	cs := &connections{limit: cmp.Or(int(budgets.Limits.Connections), math.MaxInt), open: make(map[*conn]struct{})}
	budgets.Report(cs.usage)
	return cs
}

// admit adds a connection, in place of an idle one if necessary. It reports whether there was room.
func (cs *connections) admit(c *conn) bool {
	var idle *conn
	cs.mu.Lock()
	if len(cs.open) >= cs.limit {
		if idle = cs.idlestLocked(); idle == nil || !idle.calls.CompareAndSwap(0, evicted) {
			cs.mu.Unlock()
			return false
		}
		delete(cs.open, idle)
		cs.refusals++
	}
	c.opened = time.Now()
	cs.open[c] = struct{}{}
	cs.mu.Unlock()
	if idle != nil {
		_ = idle.Close()
	}
	return true
}

// idlestLocked returns the connection to evict, or nil. Those that never made a call go first. Those of
// holders are spared unless they take half of the limit, as a client's leaked connections may.
func (cs *connections) idlestLocked() (idlest *conn) {
	now, longest := time.Now(), time.Duration(0)
	var holder *conn
	holders, holderLongest := 0, time.Duration(0)
	for c := range cs.open {
		last := time.Duration(c.lastCall.Load())
		switch idle := now.Sub(c.opened) - last; {
		case c.calls.Load() != 0 || idle < minIdle:
		case last == 0:
			return c
		case idle < holderIdle && c.holder.Load():
			if holders++; idle > holderLongest {
				holder, holderLongest = c, idle
			}
		case idle > longest:
			idlest, longest = c, idle
		}
	}
	if idlest == nil && holders > cs.limit/2 {
		return holder
	}
	return idlest
}

func (cs *connections) all() []*conn {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.Collect(maps.Keys(cs.open))
}

// usage counts the connections by remote host.
func (cs *connections) usage() budget.Usage {
	open, hosts := cs.all(), make(map[string]int64)
	for _, c := range open {
		hosts[cmp.Or(hostOf(c.name), "local")]++
	}
	clients := make([]budget.ClientUsage, 0, len(hosts))
	for host, n := range hosts {
		clients = append(clients, budget.ClientUsage{Client: budget.Client{Conn: host}, Held: n})
	}
	u := budget.Usage{Name: "connections", Limit: int64(cs.limit), Used: int64(len(open)), Heaviest: budget.Heaviest(clients)}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	u.Refusals = cs.refusals
	return u
}

// trackedListener admits connections to the server's set.
type trackedListener struct {
	net.Listener

	conns *connections
}

// Accept waits for a connection for which there is room. If none can be evicted for minIdle, it closes new
// connections, so that their clients try another node.
func (l *trackedListener) Accept() (net.Conn, error) {
	const pause = minIdle / 20
	for patience := minIdle; ; {
		raw, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &conn{Conn: raw, set: l.conns, name: raw.RemoteAddr().String()}
		if hostOf(c.name) == "" { // the clients of a Unix socket have no addresses
			c.name = fmt.Sprint(raw.RemoteAddr().Network(), "#", l.conns.unnamed.Add(1))
		}
		admitted := l.conns.admit(c)
		for ; !admitted && patience > 0; admitted = l.conns.admit(c) {
			time.Sleep(pause)
			patience -= pause
		}
		if admitted {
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
	name   string
	opened time.Time
	// onlyHTTP2 is set during a TLS handshake where the client offers nothing else.
	onlyHTTP2 bool
	// login is the last valid token that the connection sent.
	login atomic.Pointer[login]
	// holder is set once the connection has asked for a lease or a lock, or made an urgent call, so it probably holds leases.
	holder atomic.Bool
	// calls counts the calls, streams and transfers in flight. lastCall is when one last ended, in nanoseconds
	// after opened, or 0.
	calls, lastCall atomic.Int64
	// read and written count bytes. offered is written plus the write in progress.
	read, written, offered atomic.Int64

	// mu protects the fields below.
	mu        sync.Mutex
	transfers map[*transfer]struct{}
	closed    bool
	// moved is read plus written at the last check for stalled transfers.
	moved int64
}

// begin keeps the connection from being evicted until end. It returns false if it is too late. c may be nil.
func (c *conn) begin() bool { return c == nil || c.calls.Add(1) > 0 }

func (c *conn) end() {
	if c != nil {
		c.lastCall.Store(max(1, int64(time.Since(c.opened))))
		c.calls.Add(-1)
	}
}

// Read counts progress.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.read.Add(int64(n))
	return n, err
}

// Write counts progress, also in the middle of a large write.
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
	delete(c.set.open, c)
	c.set.mu.Unlock()
	c.mu.Lock()
	c.closed = true
	transfers := slices.Collect(maps.Keys(c.transfers))
	c.mu.Unlock()
	for _, t := range transfers {
		t.end()
	}
	return c.Conn.Close()
}

// connAddr is a connection's local address. gRPC and net/http pass it to handlers, through TLS and multiplexers,
// so it leads from a call to its connection.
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

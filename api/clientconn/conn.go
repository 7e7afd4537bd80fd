package clientconn

import (
	"context"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/peer"
)

// login is a token and its user.
type login struct{ token, user string }

// Conn is a client's connection. It is safe for concurrent use.
type Conn struct {
	net.Conn

	set *Set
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

// Name identifies the connection in budgets and logs.
func (c *Conn) Name() string { return c.name }

// Begin counts the connection as busy until End. c may be nil.
func (c *Conn) Begin() {
	if c == nil {
		return
	}
	calls := c.calls.Add(1)
	if calls == 1 {
		c.touch()
	}
}

// End undoes one Begin. c may be nil.
func (c *Conn) End() {
	if c != nil {
		c.touch()
		c.calls.Add(-1)
	}
}

func (c *Conn) touch() { c.lastCall.Store(max(1, int64(time.Since(c.opened)))) }

// BeginWatch counts an event stream until EndWatch. Such a connection is evicted before one with a lock wait.
func (c *Conn) BeginWatch() { c.watches.Add(1) }

// EndWatch undoes one BeginWatch.
func (c *Conn) EndWatch() { c.watches.Add(-1) }

// MarkHolder records that the client probably holds leases, which makes an eviction less likely. c may be nil.
func (c *Conn) MarkHolder() {
	if c != nil && !c.holder.Load() {
		c.holder.Store(true)
	}
}

// IsHolder reports whether MarkHolder was called. c may be nil.
func (c *Conn) IsHolder() bool { return c != nil && c.holder.Load() }

// CacheUser remembers the user of the last valid token that the connection sent. c may be nil.
func (c *Conn) CacheUser(token, user string) {
	if c != nil {
		c.login.Store(&login{token: token, user: user})
	}
}

// CachedUser returns the user of a token, if that is the cached one. It is for accounting only, because the token may
// have expired. c may be nil.
func (c *Conn) CachedUser(token string) (user string, ok bool) {
	if c == nil {
		return "", false
	}
	if last := c.login.Load(); last != nil && last.token == token {
		return last.user, true
	}
	return "", false
}

// Written returns the bytes written so far.
func (c *Conn) Written() int64 { return c.written.Load() }

// Offered is like Written, but includes a Write that has not returned yet.
func (c *Conn) Offered() int64 { return c.offered.Load() }

// Read counts the bytes read, for stall detection.
func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.read.Add(int64(n))
	return n, err
}

// Write counts the bytes written, for stall detection. It splits a large write so that its progress shows.
func (c *Conn) Write(p []byte) (written int, err error) {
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
func (c *Conn) Close() error {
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

	conn *Conn
}

// LocalAddr returns a connAddr.
func (c *Conn) LocalAddr() net.Addr { return &connAddr{Addr: c.Conn.LocalAddr(), conn: c} }

// OfCall returns the connection of a gRPC call, or nil if the call serves an HTTP request.
func OfCall(ctx context.Context) *Conn {
	if p, ok := peer.FromContext(ctx); ok {
		return connAt(p.LocalAddr)
	}
	return nil
}

// OfRequest returns the connection of a request, or nil if another server accepted it.
func OfRequest(r *http.Request) *Conn { return connAt(r.Context().Value(http.LocalAddrContextKey)) }

func connAt(local any) *Conn {
	if addr, ok := local.(*connAddr); ok {
		return addr.conn
	}
	return nil
}

// HostOf returns the host of an address, or "" if it has none.
func HostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return ""
}

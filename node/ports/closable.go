package ports

import (
	"fmt"
	"net"
	"sync"

	"github.com/latchkey-db/latchkey/api/clientconn"
)

// closable is the connection below TLS. It leaves the open connections when it is closed.
type closable struct {
	net.Conn

	mu sync.Mutex
	// among is the set that has the connection, or nil. mu protects it and closed, and is locked before the set's mutex.
	among  *connections
	closed bool
}

// Close closes the connection.
func (c *closable) Close() error {
	c.mu.Lock()
	c.closed = true
	if c.among != nil {
		c.among.remove(c)
	}
	c.mu.Unlock()
	return c.Conn.Close()
}

// closableOf returns the connection that a closables listener has accepted.
func closableOf(conn net.Conn) (*closable, error) {
	switch c := conn.(type) {
	case *closable:
		return c, nil
	case *clientconn.Conn:
		return closableOf(c.Conn)
	}
	return nil, fmt.Errorf("a revocation could not close a connection of type %T", conn)
}

// closables is a listener for connections that will use TLS.
type closables struct{ net.Listener }

// Accept returns a *closable.
func (l closables) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &closable{Conn: conn}, nil
}

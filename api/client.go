package api

import (
	"context"
	"net"
	"net/http"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/latchkey-db/latchkey/internal/budget"
)

// connHeader is the metadata that names the connection of an HTTP request to the gRPC call that serves it.
const connHeader = "latchkey-connection"

// connAddr is a connection's local address. gRPC and net/http pass it to handlers, through TLS and multiplexers,
// so it leads from a call to its connection.
type connAddr struct {
	net.Addr

	conn *conn
}

// LocalAddr returns a connAddr.
func (c *conn) LocalAddr() net.Addr { return &connAddr{Addr: c.Conn.LocalAddr(), conn: c} }

// connOf returns the connection of a call or an HTTP request. It returns nil for a call over the gateway's pipe.
func connOf(ctx context.Context) *conn {
	var local any
	if p, ok := peer.FromContext(ctx); ok {
		local = p.LocalAddr
	} else {
		local = ctx.Value(http.LocalAddrContextKey)
	}
	if addr, ok := local.(*connAddr); ok {
		return addr.conn
	}
	return nil
}

// login is a token and its user.
type login struct{ token, user string }

// clientOf returns the client that a call is charged to. It never waits, and it authorizes nothing.
func (g *gate) clientOf(ctx context.Context) budget.Client {
	var client budget.Client
	c := connOf(ctx)
	if c != nil {
		client.Conn = c.name
	} else if names := metadata.ValueFromIncomingContext(ctx, connHeader); len(names) > 0 {
		client.Conn = names[len(names)-1] // earlier values are the client's own claims
	}
	if token, ok := tokenOf(ctx); ok {
		client.User = g.userOf(c, token)
	} else if g.certificates {
		client.User, _ = commonName(ctx)
	}
	return client
}

// userOf returns the user of a token, or "". The connection, if any, caches it to save a signature check.
func (g *gate) userOf(c *conn, token string) string {
	if c != nil {
		if last := c.login.Load(); last != nil && last.token == token {
			return last.user
		}
	}
	id, ok := g.tokens.Identify(token, 0)
	if ok && c != nil {
		c.login.Store(&login{token: token, user: id.User})
	}
	return id.User
}

// withClient adds a call's client and urgency to its context.
func (g *gate) withClient(ctx context.Context, urgent bool) context.Context {
	ctx = budget.WithClient(ctx, g.clientOf(ctx))
	if urgent {
		return budget.WithUrgent(ctx)
	}
	return ctx
}

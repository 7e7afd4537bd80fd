package api

import (
	"context"

	"github.com/latchkey-db/latchkey/api/clientconn"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// clientOf returns the client that a call is charged to. It never waits, and it authorizes nothing.
func (g *gate) clientOf(ctx context.Context, c *clientconn.Conn) budget.Client {
	var client budget.Client
	if c != nil {
		client.Conn = c.Name()
	}
	if token, ok := tokenOf(ctx); ok {
		client.User = g.userOf(c, token)
	} else if g.certificates {
		client.User, _ = commonName(ctx)
	}
	return client
}

// userOf returns the user of a token, or "". The connection, if any, caches it to save a signature check.
func (g *gate) userOf(c *clientconn.Conn, token string) string {
	if user, ok := c.CachedUser(token); ok {
		return user
	}
	id, ok := g.tokens.Identify(token, 0)
	if ok {
		c.CacheUser(token, id.User)
	}
	return id.User
}

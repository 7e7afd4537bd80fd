package api

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// login is a token and its user.
type login struct{ token, user string }

// clientOf returns the client that a call is charged to. It never waits, and it authorizes nothing.
func (g *gate) clientOf(ctx context.Context, c *conn) budget.Client {
	var client budget.Client
	if c != nil {
		client.Conn = c.name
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

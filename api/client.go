package api

import (
	"context"

	"github.com/latchkey-db/latchkey/api/clientconn"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/keyspace"
)

// clientOf returns the client that a call is charged to. It never waits, and it authorizes nothing.
func (l *limiter) clientOf(ctx context.Context, c *clientconn.Conn) budget.Client {
	var client budget.Client
	if c != nil {
		client.Conn = c.Name()
	}
	if token, ok := keyspace.TokenOf(ctx); ok {
		client.User = l.userOf(c, token)
	} else {
		client.User, _ = l.gate.CertificateUser(ctx)
	}
	return client
}

// userOf returns the user of a token, or "". The connection, if any, caches it to save a signature check.
func (l *limiter) userOf(c *clientconn.Conn, token string) string {
	if user, ok := c.CachedUser(token); ok {
		return user
	}
	user, ok := l.gate.TokenUser(token)
	if ok {
		c.CacheUser(token, user)
	}
	return user
}

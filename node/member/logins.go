package member

import (
	"context"

	"github.com/latchkey-db/latchkey/auth"
)

// Tokens returns Config.Tokens. For simple tokens, it adds the table that the system shard stores.
func (m *Member) Tokens() auth.Tokens {
	if _, simple := m.c.Tokens.(auth.Simple); simple {
		return auth.Simple{Stored: m.Roster.system.Tokens()}
	}
	return m.c.Tokens
}

// TokensPending implements keyspace.StoredTokens.
func (m *Member) TokensPending() bool {
	_, simple := m.c.Tokens.(auth.Simple)
	return simple && !m.acceptsTokens.Load()
}

// ExpireToken implements keyspace.StoredTokens.
func (m *Member) ExpireToken(ctx context.Context, token string) error {
	return m.Roster.system.Tokens().Expire(ctx, m.Cluster, token)
}

// acceptTokens starts to accept simple tokens. The member must have passed a read barrier of the system shard.
// It expires stored tokens whatever its own token type, so that they cannot outlast a period with JWTs.
func (m *Member) acceptTokens() {
	ttl := m.c.TokenTTL
	if ttl <= 0 {
		ttl = auth.DefaultTokenTTL
	}
	stored := m.Roster.system.Tokens()
	stored.Open(ttl)
	m.acceptsTokens.Store(true)
	m.life.Go(func(ctx context.Context) { stored.Maintain(ctx, m.Cluster) })
}

package member

import (
	"context"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/auth/logins"
)

// Tokens returns Config.Tokens. Simple tokens are extended by those that the system shard stores.
func (m *Member) Tokens() auth.Tokens {
	if simple, ok := m.c.Tokens.(*auth.Simple); ok {
		return storedTokens{Simple: simple, stored: m.Roster.system.Tokens()}
	}
	return m.c.Tokens
}

// TokensPending implements keyspace.StoredTokens.
func (m *Member) TokensPending() bool {
	_, simple := m.c.Tokens.(*auth.Simple)
	return simple && !m.acceptsTokens.Load()
}

// ExpireToken implements keyspace.StoredTokens.
func (m *Member) ExpireToken(ctx context.Context, token string) error {
	return m.Roster.system.Tokens().Expire(ctx, m.Cluster, token)
}

// storedTokens accepts the stored tokens, and those from before cluster version 16, which Simple keeps in memory.
type storedTokens struct {
	*auth.Simple

	stored *logins.Table
}

// Identify returns the user of a valid token, and restarts the token's TTL.
func (t storedTokens) Identify(token string, revision uint64) (auth.Identity, bool) {
	if user, ok := t.stored.Use(token); ok {
		return auth.Identity{User: user, Revision: revision, Known: true}, true
	}
	return t.Simple.Identify(token, revision)
}

// acceptTokens starts to accept simple tokens. The member must have passed a read barrier of the system shard.
// It expires stored tokens whatever its own token type, so that they cannot outlast a period with JWTs.
func (m *Member) acceptTokens() {
	m.Cluster.Follow(m.c.Tokens)
	ttl := m.c.TokenTTL
	if ttl <= 0 {
		ttl = auth.DefaultTokenTTL
	}
	stored := m.Roster.system.Tokens()
	stored.Open(ttl)
	m.acceptsTokens.Store(true)
	m.life.Go(func(ctx context.Context) { stored.Maintain(ctx, m.Cluster) })
}

package keyspace

import (
	"bytes"
	"context"
	"sync/atomic"

	"github.com/latchkey-db/latchkey/auth"
)

// KeptLogin holds the user of a long call, so that the call may outlast its token. Each step of the call
// is still checked against the user's current permissions. A nil KeptLogin keeps nothing.
type KeptLogin struct{ user atomic.Pointer[auth.User] }

type keptLoginKey struct{}

// KeepLogin returns the context for a call whose token needs to be valid only at its first step.
func KeepLogin(ctx context.Context) context.Context {
	return new(KeptLogin).Attach(ctx)
}

// Attach returns a context that carries l, so that later authentications of the same call can reuse its user.
func (l *KeptLogin) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, keptLoginKey{}, l)
}

func keptLoginOf(ctx context.Context) *KeptLogin {
	l, _ := ctx.Value(keptLoginKey{}).(*KeptLogin)
	return l
}

// keep remembers the authenticated user for the rest of the call. It skips a JWT that predates the latest auth change.
func (l *KeptLogin) keep(users *auth.State, id auth.Identity) {
	if l != nil && id.Revision >= users.Revision {
		l.user.Store(users.Users[id.User])
	}
}

// kept returns the remembered user as it was at the time, or nil.
func (l *KeptLogin) kept() *auth.User {
	if l == nil {
		return nil
	}
	return l.user.Load()
}

// identifyKept returns the identity of a remembered user, unless it was deleted or its password has changed.
func identifyKept(users *auth.State, kept *auth.User) (auth.Identity, error) {
	now := users.Users[kept.Name]
	if now == nil || !bytes.Equal(now.Hash, kept.Hash) {
		return auth.Identity{}, auth.ErrInvalidToken
	}
	return identityOf(users, kept.Name), nil
}

// identityOf returns the identity of a user whose credential stays valid across auth changes.
func identityOf(users *auth.State, name string) auth.Identity {
	return auth.Identity{User: name, Revision: users.Revision, Known: true}
}

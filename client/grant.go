package client

import (
	"context"
	"time"

	"github.com/latchkey-db/latchkey/fence"
)

// Grant is a lock held by a session. It is safe for concurrent use.
type Grant struct {
	s     *Session
	name  string
	key   string
	token fence.Token
	// shared is set if the lock's mode admits other holders. The mode is stored in the key's value.
	shared bool
	// held ends with the session's life, or before it.
	held held
	// free lets the session ask for the lock again.
	free func(orphan bool)
	// watching starts the watch of the key.
	watching *time.Timer
}

// held is the context of a grant. Like a lifetime it looks at the clock itself.
type held struct {
	context.Context //nolint:containedctx // it is one
	cancel          context.CancelCauseFunc
	life            *lifetime
}

// Err returns nil while the lock is certainly held, as far as the client was told.
func (h held) Err() error {
	_ = h.life.Err() // ends this one too if it is time
	return h.Context.Err()
}

// Done is closed when the lock may be another's.
func (h held) Done() <-chan struct{} {
	_ = h.Err()
	return h.Context.Done()
}

// watchDelay is how long a grant lasts before its key is watched. A shorter hold costs the servers no
// watch. The watch starts at the grant's revision, so it misses nothing.
const watchDelay = 10 * time.Millisecond

// newGrant returns the grant of a key, which is watched from then on.
func (s *Session) newGrant(sl *slot, p place, free func(orphan bool)) *Grant {
	ctx, cancel := context.WithCancelCause(s.life)
	g := &Grant{s: s, name: sl.name, key: sl.key, token: fence.Token(p.token), held: held{ctx, cancel, s.life}, free: free}
	g.watching = time.AfterFunc(watchDelay, func() {
		s.start(func() {
			if s.c.awaitDeleted(ctx, g.key, p) {
				g.taken()
			}
		})
	})
	return g
}

// Name returns the name of the lock.
func (g *Grant) Name() string { return g.name }

// Token returns the fencing token. An exclusive holder's token is greater than that of every earlier
// holder.
func (g *Grant) Token() fence.Token { return g.token }

// Key returns the key of the holder's queue entry, relative to the client's namespace.
func (g *Grant) Key() string { return g.key }

// Context returns a context that is cancelled when the grant ends: on release, before the lease can
// expire, or when the client learns of a force-release. It has no deadline, because renewals extend
// the lease.
func (g *Grant) Context() context.Context { return g.held }

// Lost returns nil while the lock is held, and then ErrExpired, ErrTaken, ErrReleased or ErrClosed.
func (g *Grant) Lost() error {
	if g.held.Err() == nil {
		return nil
	}
	return context.Cause(g.held.Context)
}

// Release cancels the grant's context and then releases the lock. It is idempotent.
//
// An error means that the release is not confirmed yet, for example because ctx has ended. The session
// then releases the lock in the background.
func (g *Grant) Release(ctx context.Context) error {
	g.held.cancel(ErrReleased)
	g.watching.Stop()
	ctx, cancel := g.s.cleanup(ctx)
	defer cancel()
	err := g.s.c.remove(ctx, g.key, int64(g.token))
	g.free(err != nil)
	return err
}

// taken ends a grant whose key has been deleted.
func (g *Grant) taken() {
	g.held.cancel(ErrTaken)
	g.free(false)
}

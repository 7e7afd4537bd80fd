package lock

import (
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// routerHost is the lockcmd.Host for a Store that calls the router directly.
type routerHost struct{}

// AsServer returns a context with the server's identity.
func (routerHost) AsServer(ctx context.Context) context.Context { return auth.With(ctx, auth.Server) }

// Rejected reports whether the router refused a request.
func (routerHost) Rejected(err error) bool {
	return mvcc.Rejected(err) || errors.Is(err, router.ErrSeveralShards) || errors.Is(err, auth.ErrPermissionDenied)
}

// Overloaded reports whether a budget or a leader's queue was full.
func (routerHost) Overloaded(err error) bool {
	return errors.Is(err, budget.ErrExhausted) || errors.Is(err, raft.ErrTooManyRequests)
}

// Transient reports whether the router timed out.
func (routerHost) Transient(err error) bool { return errors.Is(err, raft.ErrTimeout) }

// Stopping reports whether the context was cancelled with ErrClosed.
func (routerHost) Stopping(ctx context.Context) bool { return errors.Is(context.Cause(ctx), ErrClosed) }

// MinTTL returns one second.
func (routerHost) MinTTL() int64 { return 1 }

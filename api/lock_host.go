package api

import (
	"context"
	"errors"
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/contract"
)

// AsServer returns a context that passes authentication.
func (lockStore) AsServer(ctx context.Context) context.Context {
	return auth.With(ctx, auth.Server)
}

// Permit requires read permission for the queue, and for a waiter also write permission for its entry.
func (s lockStore) Permit(access contract.QueueAccess) contract.Permit {
	return s.kv.gate.permit(func(users *auth.State, id auth.Identity) error {
		prefix := []byte(access.Prefix)
		err := users.Read(id, prefix, keys.PrefixEnd(prefix))
		if err != nil || access.Entry == "" {
			return err
		}
		return users.Write(id, []byte(access.Entry), nil)
	})
}

// Rejected reports whether a status means that the request was refused before it could apply.
func (lockStore) Rejected(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated,
		codes.ResourceExhausted, codes.FailedPrecondition, codes.Unimplemented:
		return true
	default:
		return false
	}
}

// Overloaded reports whether an error is "too many requests".
func (lockStore) Overloaded(err error) bool {
	return errors.Is(apierr.Status(err), apierr.ErrTooManyRequests)
}

// Transient reports whether an error is a timeout, an overload or an expired login.
func (lockStore) Transient(err error) bool {
	err = apierr.Status(err)
	return apierr.TimedOut(err) || errors.Is(err, apierr.ErrTooManyRequests) || apierr.HTTPStatus(err) == http.StatusUnauthorized
}

// Stopping reports whether the server's shutdown has ended a call.
func (lockStore) Stopping(ctx context.Context) bool {
	return errors.Is(context.Cause(ctx), apierr.ErrStopped)
}

// MinTTL returns the shortest TTL of a lease in seconds.
func (s lockStore) MinTTL() int64 { return s.lease.rules.MinLeaseTTL }

package api

import (
	"context"

	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/keyspace"
)

// host implements mount.Host.
type host struct {
	gate     *keyspace.Gate
	requests *requestLog
}

// RequireRoot checks the caller against the newest users and roles.
func (h host) RequireRoot(ctx context.Context) error {
	return apierr.Status(h.gate.Require(ctx, keyspace.NeedRoot))
}

// RequireReadAll checks the caller against the newest users and roles.
func (h host) RequireReadAll(ctx context.Context) error {
	return apierr.Status(h.gate.Require(ctx, keyspace.NeedReadAll))
}

// WhileRoot returns a stream that sends only while the caller has the root role.
func (h host) WhileRoot(stream grpc.ServerStream) (_ grpc.ServerStream, done func()) {
	return whileAllowed(h.gate, stream, (*auth.State).Admin)
}

// Audit runs a change and writes its audit record.
func (h host) Audit(ctx context.Context, action, target string, change func() error) error {
	return h.requests.audit(ctx, action, target, nil, change)
}

// Status translates an error of a lower layer.
func (host) Status(err error) error { return apierr.Status(err) }

package api

import (
	"context"

	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/api/apierr"
)

// host implements mount.Host.
type host struct {
	gate     *gate
	requests *requestLog
}

// RequireRoot checks the caller against the newest users and roles.
func (h host) RequireRoot(ctx context.Context) error { return h.gate.require(ctx, needRoot) }

// WhileRoot returns a stream that sends only while the caller has the root role.
func (h host) WhileRoot(stream grpc.ServerStream) (_ grpc.ServerStream, done func()) {
	return h.gate.whilePermitted(stream, needRoot.check)
}

// Audit runs a change and writes its audit record.
func (h host) Audit(ctx context.Context, action, target string, change func() error) error {
	return h.requests.audit(ctx, action, target, nil, change)
}

// Status translates an error of a lower layer.
func (host) Status(err error) error { return apierr.Status(err) }

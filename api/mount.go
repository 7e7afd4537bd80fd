package api

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/api/apierr"
)

// host implements mount.Host.
type host struct {
	gate     *gate
	requests *requestLog
}

// RequireRoot checks the caller against the newest users and roles.
func (h host) RequireRoot(ctx context.Context) error { return h.gate.require(ctx, needRoot) }

// Audit runs a change and writes its audit record.
func (h host) Audit(ctx context.Context, action, target string, change func() error) error {
	return h.requests.audit(ctx, action, target, nil, change)
}

// Status translates an error of a lower layer.
func (host) Status(err error) error { return apierr.Status(err) }

package api

import (
	"testing"

	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
)

func TestPanicInALeaderHintFailsOnlyItsCall(t *testing.T) {
	r := start(t, func(c *setup) { c.Routes.panics = true })
	_, err := latchkeyv1.NewLocksClient(r.conn).Acquire(leaderhint.Ask(t.Context()), lockRequest)
	diff(t, status.Code(apierr.ErrPanic), status.Code(err))
}

package node

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/auth"
)

// laggingHost admits an anonymous caller once, as a node does that has yet to learn that auth is enabled.
type laggingHost struct {
	asked   bool
	service latchkeyv1.PlacementServer
	usage   latchkeyv1.UsageServer
}

func (h *laggingHost) RegisterService(_ *grpc.ServiceDesc, service any) {
	switch s := service.(type) {
	case latchkeyv1.PlacementServer:
		h.service = s
	case latchkeyv1.UsageServer:
		h.usage = s
	}
}

func (h *laggingHost) RequireRoot(context.Context) error {
	if h.asked {
		return auth.ErrUserEmpty
	}
	h.asked = true
	return nil
}

func (h *laggingHost) RequireReadAll(ctx context.Context) error { return h.RequireRoot(ctx) }

func (*laggingHost) WhileRoot(stream grpc.ServerStream) (_ grpc.ServerStream, done func()) {
	return stream, func() {}
}

func (*laggingHost) Audit(_ context.Context, _, _ string, change func() error) error { return change() }

func (*laggingHost) Status(err error) error { return err }

func TestPlacementChangeIsAuthorizedAfterCatchingUp(t *testing.T) {
	c := newCluster(t, 1)
	c.start(c.machines...)
	n, host := c.machines[0].node, new(laggingHost)
	n.admin.Register(host, host)
	_, err := host.service.SetPlacement(t.Context(), &latchkeyv1.SetPlacementRequest{Paused: new(true)})
	if !errors.Is(err, auth.ErrUserEmpty) || n.cluster.State().Placement.Paused {
		t.Errorf("an anonymous change: %v, with the settings %+v", err, n.cluster.State().Placement)
	}
}

func TestUsageIsAuthorizedAfterTheScan(t *testing.T) {
	c := newCluster(t, 1)
	c.start(c.machines...)
	host := new(laggingHost)
	c.machines[0].node.admin.Register(host, host)
	report, err := host.usage.GetUsage(t.Context(), new(latchkeyv1.GetUsageRequest))
	if !errors.Is(err, auth.ErrUserEmpty) {
		t.Errorf("a caller who lost access during the scan got %v, %v", report, err)
	}
}

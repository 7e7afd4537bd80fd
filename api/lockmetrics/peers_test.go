package lockmetrics

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/peertest"
	"github.com/latchkey-db/latchkey/router/peercall"
)

func TestPeerBytes(t *testing.T) {
	peertest.Pin(t, shareMethod, new(Batch), "\x2f", peercall.None{}, "\x00")
}

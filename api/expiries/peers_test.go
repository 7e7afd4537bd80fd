package expiries

import (
	"testing"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/test/peertest"
	"github.com/latchkey-db/latchkey/router/peercall"
)

func TestPeerBytes(t *testing.T) {
	peertest.Pin(t, expiriesMethod, peercall.None{}, "\x7a", new(latchkeyv1.ListExpiriesResponse), "\x00")
}

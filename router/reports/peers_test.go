package reports

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/peertest"
	"github.com/latchkey-db/latchkey/router/peercall"
)

func TestPeerBytes(t *testing.T) {
	peertest.Pin(t, reportMethod, []byte("report"), "\x2breport", peercall.None{}, "\x00")
}

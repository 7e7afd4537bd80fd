package driver

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/peertest"
)

func TestPeerBytes(t *testing.T) {
	peertest.Pin(t, placementMethod, new(Call), "\x2e", new(Reply), "\x00")
}

package member

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/peertest"
	"github.com/latchkey-db/latchkey/router/peercall"
)

func TestPeerBytes(t *testing.T) {
	peertest.Pin(t, appliedMethod, 5, "\x1a\x05", 300, "\x00\xac\x02")
	peertest.Pin(t, checkedMethod, peercall.None{}, "\x73", true, "\x00\x01")
	peertest.Pin(t, versionMethod, 17, "\x6b\x11", binaryInfo{Supported: 18, Hold: true, Oldest: 16}, "\x00\x12\x01\x10")
	// Release 1.3 omits the last field.
	if got, err := versionMethod.Decode([]byte("\x00\x11\x01")); err != nil || got != (binaryInfo{Supported: 17, Hold: true}) {
		t.Errorf("got %+v, %v", got, err)
	}
}

package keyring

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/peertest"
)

func TestPeerBytes(t *testing.T) {
	peertest.Pin(t, attestMethod, []byte("nonce"), "\x78\x05nonce", []byte("mac"), "\x00\x03mac")
	peertest.Pin(t, proposeMethod, []byte("key"), "\x7b\x03key", []byte("sealed"), "\x00\x06sealed")
}

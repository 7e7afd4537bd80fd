package usage

import (
	"testing"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/test/peertest"
)

func TestPeerBytes(t *testing.T) {
	peertest.Pin(t, usageMethod, request{Prefix: []byte("a"), Window: 5, Shard: 2}, "\x79"+`{"Prefix":"YQ==","Window":5,"Shard":2}`,
		new(latchkeyv1.UsageReport), "\x00")
}

package lock

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/deadlock"
	"github.com/latchkey-db/latchkey/internal/test/peertest"
)

func TestPeerBytes(t *testing.T) {
	waits := []deadlock.Wait{{
		Key: "k", Created: 5, Client: "a", Lock: "l", Room: 3, Calls: []string{"x"},
		Before: []deadlock.Before{{Key: "j", Created: 4, Client: "b", Permits: 2}},
	}}
	peertest.Pin(t, waitsMethod, []string{"a", ""}, "\x29\x02\x01a\x00", waits, "\x00\x01\x13\x01k\x0a\x01a\x01l\x06\x01\x01x\x01\x06\x01j\x08\x01b\x04")
}

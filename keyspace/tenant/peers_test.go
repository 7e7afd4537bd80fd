package tenant

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/peertest"
)

func TestPeerBytes(t *testing.T) {
	peertest.Pin(t, quotasMethod, request{Shard: 2, Prefixes: [][]byte{[]byte("a")}}, "\x50"+`{"shard":2,"prefixes":["YQ=="]}`,
		[]usage{{Keys: 1, Bytes: 2, History: 3}}, "\x00"+`[{"keys":1,"bytes":2,"history":3}]`)
	peertest.Pin(t, quotasMethod, request{Node: 2, Demand: []demand{{[]byte("a"), 3}}}, "\x50"+`{"node":2,"demand":[{"prefix":"YQ==","rate":3}]}`,
		[]usage{}, "\x00[]")
}

package placement

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/peertest"
	"github.com/latchkey-db/latchkey/placement/internal/health"
	"github.com/latchkey-db/latchkey/router/peercall"
)

func TestPeerBytes(t *testing.T) {
	peertest.Pin(t, missedMethod, 300, "\x1c\xac\x02", true, "\x00\x01")
	peertest.Pin(t, pollMethod, []raft.Poll{{ShardID: 5, Nominate: 6, Membership: 7}}, "\x82\x01\x05\x06\x07",
		map[uint64]raft.Standing{5: {Idle: true, Term: 2, LogTerm: 3, LogIndex: 4}}, "\x00\x01\x05\x01\x02\x03\x04")
	peertest.Pin(t, takeOverMethod, takeover{5, raft.Leader{ReplicaID: 6, Term: 7}}, "\x3d\x05\x06\x07", peercall.None{}, "\x00")
	peertest.Pin(t, probeMethod, peercall.None{}, "\x6c", health.Probe{Unfit: "x"}, "\x00"+`{"unfit":"x","replicas":null}`)
}

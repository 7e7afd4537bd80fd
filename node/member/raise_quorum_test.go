package member

import (
	"fmt"
	"testing"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/system"
)

// Half of the voters are not enough, because the other half may still run an earlier release behind a partition.
func TestRaiseNeedsAMajorityOfVoters(t *testing.T) {
	for _, tc := range []struct{ voters, quorum uint64 }{{1, 1}, {2, 2}, {3, 2}, {4, 3}, {5, 3}} {
		for up := uint64(1); up <= tc.voters; up++ {
			var voters []uint64
			var versions []peerVersion
			for node := uint64(1); node <= tc.voters; node++ {
				v := peerVersion{node: node, supported: system.Version}
				if node > up {
					v = peerVersion{node: node, err: peer.ErrUnsent}
				}
				voters, versions = append(voters, node), append(versions, v)
			}
			got, err := mayRaise(versions, voters, func(node uint64) string { return fmt.Sprint("n", node) })
			if err != nil || got != (up >= tc.quorum) {
				t.Errorf("%d of %d voters respond: got %t, %v", up, tc.voters, got, err)
			}
		}
	}
}

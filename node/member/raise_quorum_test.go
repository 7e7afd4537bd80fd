package member

import "testing"

// Half of the voters are not enough, because the other half may still run an earlier release behind a partition.
func TestRaiseNeedsAMajorityOfVoters(t *testing.T) {
	for _, tc := range []struct{ voters, quorum uint64 }{{1, 1}, {2, 2}, {3, 2}, {4, 3}, {5, 3}} {
		for up := uint64(1); up <= tc.voters; up++ {
			var voters []uint64
			var versions []peerVersion
			for node := uint64(1); node <= tc.voters; node++ {
				v := current(node)
				if node > up {
					v = down(node)
				}
				voters, versions = append(voters, node), append(versions, v)
			}
			got, err := mayRaise(versions, voters, nodeName)
			if err != nil || got != (up >= tc.quorum) {
				t.Errorf("%d of %d voters respond: got %t, %v", up, tc.voters, got, err)
			}
		}
	}
}

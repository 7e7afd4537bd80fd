package bootstrap

import "testing"

func TestAddressCheckFollowsThePeers(t *testing.T) {
	for name, test := range map[string]struct {
		cluster  uint64
		released bool
	}{
		"new peer":                      {0, false},
		"new cluster":                   {77, false},
		"peer of an earlier release":    {0, true},
		"cluster of an earlier release": {77, true},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := newNodes(t, 3)
			first, late := nodes[0], nodes[1]
			first.cluster, first.released = test.cluster, test.released
			first.start()
			begin(late).end(nil)
			if want := !test.released; late.guard.ChecksAddresses() != want || late.dir.Identity().ChecksAddresses != want {
				t.Errorf("the guard checks addresses: %t, want %t; %+v", late.guard.ChecksAddresses(), want, late.dir.Identity())
			}
		})
	}
}

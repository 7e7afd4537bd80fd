package diskspace

import "testing"

func TestBurstOfEntriesLeavesAMargin(t *testing.T) {
	for free, want := range map[uint64]int{200: 92, 30: 7, 7: 1, 4: 0} {
		b := volume(&free)
		for range 2 {
			for range 200 { // the previous burst settles
				b.Measure()
			}
			admitted := 0
			for b.AdmitEntries(mib - 1) {
				admitted++
			}
			if admitted != want || !b.AdmitEntries(smallEntries) {
				t.Errorf("%d MiB free: admitted %d MiB, want %d and a small message", free, admitted, want)
			}
		}
	}
}

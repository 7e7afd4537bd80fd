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

// Such a follower must pause. Otherwise its leader would send the entry again after every heartbeat.
func TestEntryThatCannotFitExhaustsTheDisk(t *testing.T) {
	free := uint64(14)
	b := volume(&free)
	b.Measure()
	if !b.AdmitEntries(3*mib) || b.AdmitEntries(3*mib) {
		t.Fatal("exactly one entry of 3 MiB must fit")
	}
	if level, _ := b.Measure(); level != Full {
		t.Errorf("level %d while an entry only waits for its turn", level)
	}
	b.AdmitEntries(4 * mib)
	for _, step := range []struct {
		free uint64
		want Level
	}{{14, Exhausted}, {15, Exhausted}, {16, Full}} {
		free = step.free
		if level, _ := b.Measure(); level != step.want {
			t.Errorf("level %d with %d MiB free, want %d", level, free, step.want)
		}
	}
}

package diskspace

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const mib = 1 << 20

func volume(freeMiB *uint64) *Budget {
	return &Budget{Usage: func() (vfs.DiskUsage, error) {
		return vfs.DiskUsage{TotalBytes: 500 * mib, AvailBytes: *freeMiB * mib}, nil
	}}
}

func TestLimit(t *testing.T) {
	for name, tc := range map[string]struct{ free, replaced, want uint64 }{
		"new data leaves the reserve":    {180, 0, 116},
		"a replacement leaves half":      {180, 200, 148},
		"growth leaves the reserve":      {180, 10, 126},
		"a short disk gives half":        {40, 100, 20},
		"a short disk hardly fills more": {40, 0, 1},
	} {
		if got := limit(tc.free*mib, minReserve, tc.replaced*mib); got != tc.want*mib {
			t.Errorf("%s: %d MiB, want %d", name, got/mib, tc.want)
		}
		size, replaced := tc.want*mib, tc.replaced*mib
		if free := required(size, minReserve, replaced); limit(free, minReserve, replaced) < size || limit(free-1, minReserve, replaced) >= size {
			t.Errorf("%s: %d bytes are not the least that suffice", name, free)
		}
	}
}

func TestClaimsShareTheBudget(t *testing.T) {
	free := uint64(164)
	b := volume(&free)
	first := b.Claim(0)
	if err := first.Resize(60 * mib); err != nil {
		t.Fatal(err)
	}
	for _, written := range []uint64{0, 30, 60} {
		first.Wrote(written * mib)
		free = 164 - written
		var short *ShortError
		if err := b.Check(41*mib, 0); !errors.As(err, &short) || err.Error() != "it needs 105 MiB, and 104 MiB are free" {
			t.Errorf("%d MiB written: %v", written, err)
		}
		if err := errors.Join(b.Check(40*mib, 0), first.Resize(60*mib)); err != nil {
			t.Errorf("%d MiB written: %v", written, err)
		}
	}
	first.Release()
	free = 164
	if err := b.Check(100*mib, 0); err != nil || b.Temporary() != 0 {
		t.Errorf("after the release: %v, %d temporary bytes", err, b.Temporary())
	}
}

func TestTemporaryBytesRaiseNoAlarm(t *testing.T) {
	for _, tc := range []struct {
		free, claimed, unclaimed uint64
		want                     bool
	}{{64, 0, 0, false}, {63, 0, 0, true}, {32, 20, 12, false}, {32, 20, 11, true}, {15, 100, 0, true}} {
		b := volume(&tc.free)
		b.Unclaimed = func() uint64 { return tc.unclaimed * mib }
		b.Claim(0).Wrote(tc.claimed * mib)
		if _, full := b.Full(); full != tc.want {
			t.Errorf("%+v: full is %v", tc, full)
		}
	}
}

// ramfs and some FUSE file systems report no blocks at all.
func TestVolumeWithoutASizeHasNoLimit(t *testing.T) {
	b := &Budget{Usage: func() (vfs.DiskUsage, error) { return vfs.DiskUsage{}, nil }}
	if _, full := b.Full(); full || b.Low() {
		t.Errorf("full: %v, low: %v", full, b.Low())
	}
	if err := b.Check(100*mib, 0); err != nil {
		t.Error(err)
	}
}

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

func TestTemporaryBytesAreNoShortage(t *testing.T) {
	for _, tc := range []struct {
		free, claimed, unclaimed uint64
		want                     Level
	}{{64, 0, 0, Enough}, {63, 0, 0, Short}, {32, 20, 12, Enough}, {32, 20, 11, Short}, {20, 12, 0, Short}, {20, 11, 0, Full}, {15, 100, 0, Full}} {
		b := volume(&tc.free)
		b.Unclaimed = func() uint64 { return tc.unclaimed * mib }
		b.Claim(0).Wrote(tc.claimed * mib)
		if level, _ := b.Measure(); level != tc.want {
			t.Errorf("%+v: the level is %v", tc, level)
		}
	}
}

// ramfs and some FUSE file systems report no blocks at all.
func TestVolumeWithoutASizeHasNoLimit(t *testing.T) {
	b := &Budget{Usage: func() (vfs.DiskUsage, error) { return vfs.DiskUsage{}, nil }}
	if level, _ := b.Measure(); level != Enough || b.Low() {
		t.Errorf("level: %v, low: %v", level, b.Low())
	}
	if err := b.Check(100*mib, 0); err != nil {
		t.Error(err)
	}
}

func TestLevelsDoNotFlap(t *testing.T) {
	var free uint64
	b := volume(&free)
	for i, step := range []struct {
		free uint64
		want Level
	}{{63, Short}, {71, Short}, {72, Enough}, {64, Enough}, {32, Short}, {31, Full}, {39, Full}, {40, Short}, {33, Short}, {0, Full}, {72, Enough}} {
		free = step.free
		if b.Measure(); b.Level() != step.want {
			t.Errorf("step %d: level %d with %d MiB", i, b.Level(), free)
		}
	}
}

func TestReserveOfAVolume(t *testing.T) {
	for _, tc := range []struct {
		name  string
		usage vfs.DiskUsage
		err   error
		want  bool
	}{
		{"empty disk", vfs.DiskUsage{TotalBytes: 100 << 30, AvailBytes: 90 << 30}, nil, false},
		{"large disk, a gigabyte left", vfs.DiskUsage{TotalBytes: 1000 << 30, AvailBytes: 1 << 30}, nil, false},
		{"large disk, less left", vfs.DiskUsage{TotalBytes: 1000 << 30, AvailBytes: 1<<30 - 1}, nil, true},
		{"a twentieth of ten gigabytes", vfs.DiskUsage{TotalBytes: 10 << 30, AvailBytes: 10 << 30 / 20}, nil, false},
		{"less than a twentieth", vfs.DiskUsage{TotalBytes: 10 << 30, AvailBytes: 10<<30/20 - 1}, nil, true},
		{"small disk", vfs.DiskUsage{TotalBytes: 100 << 20, AvailBytes: 64<<20 - 1}, nil, true},
		{"no answer", vfs.DiskUsage{}, errors.New("not supported"), false},
		{"no size", vfs.DiskUsage{}, nil, false},
	} {
		b := &Budget{Usage: func() (vfs.DiskUsage, error) { return tc.usage, tc.err }}
		if level, _ := b.Measure(); (level == Short) != tc.want {
			t.Errorf("%s: level %d", tc.name, level)
		}
	}
}

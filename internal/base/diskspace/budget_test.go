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

func TestSnapshotMayUseTheReserve(t *testing.T) {
	for free, largest := range map[uint64]uint64{180: 164, 56: 40, 30: 15, 4: 2} {
		c := volume(&free).Claim(SnapshotMargin)
		if err := c.Resize(largest * mib); err != nil {
			t.Errorf("%d of %d MiB: %v", largest, free, err)
		}
		if short, ok := errors.AsType[*ShortError](c.Resize(largest*mib + 1)); !ok || MiB(short.Required) != free+1 {
			t.Errorf("over %d of %d MiB: %v", largest, free, short)
		}
	}
}

func TestReserveGrowsWithTheState(t *testing.T) {
	for stored, want := range map[uint64]uint64{0: 64, 300: 300, 5000: 1024} {
		if got := Reserve(1<<40, stored*mib); got != want*mib {
			t.Errorf("%d MiB for a state of %d MiB, want %d", got/mib, stored, want)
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
		if err := b.Check(41 * mib); !errors.As(err, &short) || err.Error() != "it needs 105 MiB, and 104 MiB are free" {
			t.Errorf("%d MiB written: %v", written, err)
		}
		if err := errors.Join(b.Check(40*mib), first.Resize(60*mib)); err != nil {
			t.Errorf("%d MiB written: %v", written, err)
		}
	}
	first.Release()
	free = 164
	if err := b.Check(100 * mib); err != nil || b.Temporary() != 0 {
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
	if err := b.Check(100 * mib); err != nil {
		t.Error(err)
	}
}

func TestLevelsDoNotFlap(t *testing.T) {
	var free uint64
	b := volume(&free)
	for i, step := range []struct {
		free uint64
		want Level
	}{
		{63, Short},
		{71, Short},
		{72, Enough},
		{64, Enough},
		{32, Short},
		{31, Full},
		{39, Full},
		{40, Short},
		{33, Short},
		{8, Full},
		{7, Exhausted},
		{11, Exhausted},
		{12, Full},
		{0, Exhausted},
		{72, Enough},
	} {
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
		b := &Budget{Usage: func() (vfs.DiskUsage, error) { return tc.usage, tc.err }, Stored: func() uint64 { return 2 << 30 }}
		if level, _ := b.Measure(); (level == Short) != tc.want {
			t.Errorf("%s: level %d", tc.name, level)
		}
	}
}

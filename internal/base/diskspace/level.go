package diskspace

import "github.com/cockroachdb/pebble/v2/vfs"

// Level says how little space a node has left (docs/design/disk-space.md#full-disks). Nodes exchange the values up to Full.
type Level uint32

const (
	// Enough means that the reserve is free, apart from temporary files.
	Enough Level = iota
	// Short means that the node is using its reserve, or is Budget.Blocked.
	Short
	// Full means that it has used half of the reserve, or three quarters with its temporary files.
	Full
	// Exhausted means that only the last few MiB are free, or too few for an entry of the log.
	Exhausted
)

// Level returns the result of the last Measure.
func (b *Budget) Level() Level { return Level(b.level.Load()) }

// Measure updates the reserve and the level. A level ends slightly above its threshold. Calls must not overlap.
func (b *Budget) Measure() (Level, vfs.DiskUsage) {
	b.measureReserve()
	was, level := b.Level(), Enough
	if b.Blocked != nil && b.Blocked() {
		level = Short
	}
	if max(was, level) == Enough && !b.Low() {
		b.sampled.Store(0)
		return Enough, vfs.DiskUsage{}
	}
	// Temporary files come and go while the volume is measured, and their space returns with a delay.
	before := b.Temporary()
	before = max(before, b.sampled.Swap(before))
	u, known := b.usage()
	temporary, reserve := max(before, b.Temporary()), b.Reserve()
	if known {
		level = max(level, levelOf(u.AvailBytes, temporary, reserve), min(was, levelOf(less(u.AvailBytes, reserve/8), temporary, reserve)))
		stays := was == Exhausted && exhausted(less(u.AvailBytes, lastBytes/2), temporary)
		if stays || exhausted(u.AvailBytes, temporary) || b.entries.blocked() {
			level = Exhausted
		}
	}
	b.level.Store(uint32(level))
	return level, u
}

func (b *Budget) measureReserve() {
	u, known := b.usage()
	if !known {
		return
	}
	if b.Stored != nil {
		b.reserve.Store(Reserve(u.TotalBytes, b.Stored()))
	}
	b.entries.measure(u.AvailBytes)
	b.spare.Store(less(u.AvailBytes, b.Reserve()))
}

func exhausted(free, temporary uint64) bool { return free+temporary < lastBytes || free < lastBytes/2 }

func levelOf(free, temporary, reserve uint64) Level {
	switch {
	case free+temporary < reserve/2 || free < reserve/4:
		return Full
	case free+temporary < reserve:
		return Short
	}
	return Enough
}

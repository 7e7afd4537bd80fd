package compactor

import (
	"context"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// shrinkInterval is the time between two measurements of the sizes, and shrinkRetry the pause after a failure.
	shrinkInterval = 3 * time.Second
	shrinkRetry    = 10 * time.Minute
	// A node is quiet if its data grows by less than quietBytes in an interval.
	quietBytes = 256 << 10
	// minShrinkBytes is the least amount of removed data that is worth a defragmentation.
	minShrinkBytes = 4 << 20
)

// ShrinkConfig configures RunShrinker.
type ShrinkConfig struct {
	// Sizes returns the logical size of the data that this node retains, and the size of its tables on disk, in bytes.
	Sizes func() (data, stored int64)
	// Defragment returns the space of removed data to the file system.
	Defragment func(context.Context) error
	Log        *slog.Logger
}

// RunShrinker defragments a quiet node whenever its tables are over twice as large as its data, until ctx ends. Pebble
// frees removed data only in the compactions that further writes trigger, so an idle node would keep it for good.
func RunShrinker(ctx context.Context, c ShrinkConfig) {
	previous, _ := c.Sizes()
	// overhead is the part of the tables beyond the data's size that the last defragmentation could not free.
	var overhead int64
	for timing.Sleep(ctx, shrinkInterval) {
		data, stored := c.Sizes()
		growth := data - previous // negative while a physical compaction runs
		previous = data
		if growth < 0 || growth >= quietBytes || stored < 2*(data+overhead)+minShrinkBytes {
			continue
		}
		if err := c.Defragment(ctx); err == nil {
			data, stored = c.Sizes()
			overhead = max(stored-data, 0)
		} else if ctx.Err() == nil {
			c.Log.Warn("cannot free the disk space of removed data; retrying", slog.Any("error", err))
			timing.Sleep(ctx, shrinkRetry)
		}
	}
}

package node

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
)

const (
	// compactionOutput is Pebble's category of the tables that a compaction writes.
	compactionOutput vfs.DiskWriteCategory = "pebble-compaction"
	// spaceCheckBytes is how much a compaction writes between two checks of the free space.
	spaceCheckBytes = 512 << 10
	// compactionPause is how long compactions wait after one did not fit. Pebble retries at once, so each
	// attempt meanwhile is held for compactionHold, which is short so that the store can close.
	compactionPause = 10 * time.Second
	compactionHold  = 250 * time.Millisecond
	// lastSublevel is the depth of L0 from which compactions run regardless. Pebble would soon block all writes, and a
	// node that hangs is worse than one that exits.
	lastSublevel = stateStopWrites - 4
)

var errCompactionTooLarge = fmt.Errorf("too little disk space: %w", pebble.ErrCancelledCompaction)

// compactionGate is a file system that cancels a Pebble compaction before it fills the disk, which would stop the node at every start.
// See docs/design/disk-space.md.
type compactionGate struct {
	vfs.FS
	dir string
	log *slog.Logger
	// db is nil while the store opens.
	db atomic.Pointer[pebble.DB]
	// written is the output of the running compaction.
	written atomic.Uint64
	// canceled is when a compaction last did not fit, or nil.
	canceled atomic.Pointer[time.Time]
}

func (g *compactionGate) canceledWithin(d time.Duration) bool {
	at := g.canceled.Load()
	return at != nil && time.Since(*at) < d
}

// blocked reports whether a compaction waits for space. It stays true during the next attempt.
func (g *compactionGate) blocked() bool { return g.canceledWithin(2 * compactionPause) }

// stored returns the size of the store's tables, or 0 while it opens.
func (g *compactionGate) stored() uint64 {
	db := g.db.Load()
	if db == nil {
		return 0
	}
	return db.Metrics().Table.Local.LiveSize
}

// ended is Pebble's CompactionEnd event.
func (g *compactionGate) ended(pebble.CompactionInfo) { g.written.Store(0) }

// Create creates a file.
func (g *compactionGate) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category != compactionOutput {
		return g.FS.Create(name, category)
	}
	if g.canceledWithin(compactionPause) {
		<-time.After(compactionHold)
		return nil, errCompactionTooLarge
	}
	f, err := g.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	return gatedTable{f, g}, nil
}

// admit counts more output, and returns an error if it does not fit.
func (g *compactionGate) admit(size uint64) error {
	written := g.written.Add(size)
	if written/spaceCheckBytes == (written-size)/spaceCheckBytes {
		return nil
	}
	u, _ := g.GetDiskUsage(g.dir) // an unknown size is 0
	if u.TotalBytes == 0 || u.AvailBytes >= written || u.AvailBytes >= diskspace.Reserve(u.TotalBytes, g.stored())/2 {
		return nil
	}
	if db := g.db.Load(); db != nil && db.Metrics().Levels[0].Sublevels >= lastSublevel {
		return nil
	}
	if !g.blocked() {
		g.log.Error("not enough disk space to compact the state store; add space, or delete keys and compact the history", slog.Uint64("written_bytes", written))
	}
	g.canceled.Store(new(time.Now()))
	return errCompactionTooLarge
}

type gatedTable struct {
	vfs.File
	gate *compactionGate
}

// Write appends to the table.
func (t gatedTable) Write(p []byte) (int, error) {
	if err := t.gate.admit(uint64(len(p))); err != nil {
		return 0, err
	}
	return t.File.Write(p)
}

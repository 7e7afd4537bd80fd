package node

import (
	"crypto/rand"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
)

// sizedFS is a volume that holds one directory, and records the most that it has held.
type sizedFS struct {
	vfs.FS

	size, peak atomic.Uint64
}

func (v *sizedFS) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	size, used := v.size.Load(), dirSize(v.FS, dir)
	v.peak.Store(max(v.peak.Load(), used))
	return vfs.DiskUsage{TotalBytes: size, AvailBytes: size - min(size, used)}, nil
}

func TestCompactionWaitsForSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		volume, log := &sizedFS{FS: vfs.NewMem()}, slog.New(slog.DiscardHandler)
		volume.size.Store(16 << 20)
		gate := &compactionGate{FS: volume, dir: "db", log: log}
		options := stateOptions(gate, pebbleLogger{log: log}, 0)
		options.EventListener = &pebble.EventListener{CompactionEnd: gate.ended, BackgroundError: func(err error) { t.Error(err) }}
		db, err := pebble.Open("db", options)
		check(t, err)
		defer db.Close()
		gate.db.Store(db)
		value := make([]byte, 256<<10)
		for i := range 20 {
			for _, end := range "az" { // so that all tables overlap
				_, _ = rand.Read(value)
				check(t, db.Set(fmt.Appendf(nil, "%c%d", end, i), value, pebble.NoSync))
			}
			check(t, db.Flush())
		}
		budget := &diskspace.Budget{Blocked: gate.blocked}
		time.Sleep(time.Minute)
		if level, _ := budget.Measure(); level != diskspace.Short || volume.peak.Load() > 15<<20 {
			t.Fatalf("level %d after a peak of %d bytes", level, volume.peak.Load())
		}
		volume.size.Store(1 << 30)
		time.Sleep(time.Minute)
		if level, _ := budget.Measure(); level != diskspace.Enough || db.Metrics().Levels[0].Sublevels > 10 {
			t.Errorf("level %d with %d sublevels", level, db.Metrics().Levels[0].Sublevels)
		}
	})
}

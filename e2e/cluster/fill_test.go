//go:build integration

package cluster

import (
	"math"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// A node exits if a write fails, so the space that Fill leaves must be free throughout.
func TestFillNeverTakesTheSpaceThatItLeaves(t *testing.T) {
	const leave, slack = 20 * harness.MiB, harness.MiB
	require(t, "full-disk")
	dir := t.TempDir()
	disks, err := faults.NewDisks(1, dir, false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := disks.Close(); err != nil {
			t.Error(err)
		}
	})
	free := func() uint64 {
		usage, err := vfs.Default.GetDiskUsage(filepath.Join(dir, "disk1"))
		return harness.Must(t, usage, err).AvailBytes
	}

	filled := make(chan error, 1)
	go func() { filled <- disks.Fill(0, leave) }()
	least := uint64(math.MaxUint64)
	for len(filled) == 0 {
		least = min(least, free())
	}
	if err, left := <-filled, free(); err != nil || min(least, left) < leave-slack || left > leave+slack {
		t.Errorf("%d bytes are free, after a minimum of %d; want about %d: %v", left, least, leave, err)
	}
	if err, left := disks.Free(0), free(); err != nil || left < 10*leave {
		t.Errorf("%d bytes are free after Free: %v", left, err)
	}
}

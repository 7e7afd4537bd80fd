package restore

import (
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// verifyTable reads a whole table and checks the checksums of its blocks. state has the options of the node's Pebble.
func verifyTable(fsys vfs.FS, path string, state *pebble.Options) error {
	f, err := fsys.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	readable, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	state = state.Clone()
	state.EnsureDefaults()
	table, err := sstable.NewReader(context.Background(), readable, state.MakeReaderOptions())
	if err != nil {
		return errors.Join(err, readable.Close())
	}
	return errors.Join(table.ValidateBlockChecksums(), table.Close())
}

package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// StageBackup durably stores a backup in an unbound directory, and returns its SHA-256. The next Open deletes it,
// unless CommitRestore was called. It may run beside other methods.
func (d *Dir) StageBackup(save func(io.Writer) error) (sum []byte, err error) {
	if sum, err = d.makeBackup(d.Backup()+newSuffix, save); err != nil {
		_ = d.fs.Remove(d.Backup() + newSuffix) // the disk may be full
	}
	return sum, err
}

// CommitRestore stores the identity that goes with the staged backup. The caller must then close the directory.
func (d *Dir) CommitRestore(id Identity) error { return d.become(Config{}, id, d.id.DataDirID) }

// settleStaged completes or discards what StageBackup has left.
func (d *Dir) settleStaged() error {
	staged, dir := d.Backup()+newSuffix, d.fs.PathDir(d.Backup())
	_, err := d.fs.Stat(staged)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
	case d.id.Restore == nil:
		err = d.fs.RemoveAll(dir)
	default:
		err = errors.Join(d.fs.Rename(staged, d.Backup()), fsync.Dir(d.fs, dir))
	}
	if err != nil {
		return fmt.Errorf("settle %s: %w", staged, err)
	}
	return nil
}

// RestoreAlone makes a restored node that has not run Raft the only initial member, without a replication factor.
// Its backup must have every shard. The caller must then close the directory.
func (d *Dir) RestoreAlone() error {
	id, r := d.id, *d.id.Restore
	r.Plan.Placement.Factor, r.Plan.StoringNodes = 0, nil
	id.Restore, id.Objectors = &r, nil
	id.Nodes = slices.DeleteFunc(slices.Clone(id.Nodes), func(m Member) bool { return m.ID != id.NodeID })
	return d.become(Config{}, id, id.DataDirID)
}

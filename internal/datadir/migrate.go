package datadir

import (
	"errors"
	"io/fs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// A directory of format 1 is migrated in three steps, and a crash may interrupt any of them:
//
//  1. The converted logs are written to raft.new. The directory still has format 1.
//  2. node.json is replaced. This commits the migration.
//  3. raft.new replaces raft. A start that finds raft.new repeats this step.
//
// The state needs no conversion.

// Migration converts the Raft logs of format 1 below the directory from into the directory to,
// and completes the identity.
type Migration func(id *Identity, from, to string) error

func (d *Dir) migratedLogs() string { return d.fs.PathJoin(d.path, raftDir+newSuffix) }

// migrate takes the steps that a whole directory still needs.
func (d *Dir) migrate(convert Migration) error {
	if d.id.Format == firstFormat {
		if err := d.convert(convert); err != nil {
			return err
		}
	}
	if pending, err := d.migrationPending(); !pending {
		return err
	}
	logs := d.fs.PathJoin(d.path, raftDir)
	if err := d.fs.RemoveAll(logs); err != nil {
		return err
	}
	if err := d.fs.Rename(d.migratedLogs(), logs); err != nil {
		return err
	}
	return fsync.Dir(d.fs, d.path)
}

// migrationPending reports whether a step of the migration remains.
func (d *Dir) migrationPending() (bool, error) {
	if !d.id.Migrated {
		return d.id.Format == firstFormat, nil
	}
	_, err := d.fs.Stat(d.migratedLogs())
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// convert takes steps 1 and 2.
func (d *Dir) convert(convert Migration) error {
	if err := d.checkMarkers(); err != nil {
		return err
	}
	to := d.migratedLogs()
	if err := d.makePart(to); err != nil {
		return err
	}
	if err := convert(&d.id, d.fs.PathJoin(d.path, raftDir), to); err != nil {
		return errors.Join(err, d.fs.RemoveAll(to))
	}
	if err := errors.Join(syncTree(d.fs, to), fsync.Dir(d.fs, d.path)); err != nil {
		return err
	}
	d.id.Migrated = true
	return d.write()
}

package datadir

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

const (
	restoreDir = "restore"
	backupFile = "backup"
	// tablesDir is in restoreDir, and is removed with the backup.
	tablesDir = "tables"
	// unfinishedRestore describes a directory with a backup but no identity.
	unfinishedRestore = "holds a restore that has not finished; if it was interrupted, empty the directory and restore again"
)

// ErrNotEmpty is returned if the target of a restore is not empty.
var ErrNotEmpty = errors.New("data directory is not empty")

// Restore describes how a node uses the backup that it starts from.
type Restore struct {
	// Bump, MarkCompacted and Splits are restore.Options's.
	Bump          int64    `json:"bump,omitempty"`
	MarkCompacted bool     `json:"mark_compacted,omitempty"`
	Splits        [][]byte `json:"splits,omitempty"`
	// ClockAbove, unless 0, makes the cluster start at a revision that is derived from the clock and
	// is above this one.
	ClockAbove int64 `json:"clock_above,omitempty"`
	// Plan is the cluster's initial placement.
	Plan backup.Plan `json:"plan,omitzero"`
	// NoQuotas drops the backup's tenant quotas.
	NoQuotas bool `json:"no_quotas,omitempty"`
	// FromEtcd says that the backup was an etcd snapshot. Only the salt stores it.
	FromEtcd bool `json:"-"`
}

// StartAtClock sets ClockAbove for a backup of a revision. Bump must already be set.
func (r *Restore) StartAtClock(revision int64) { r.ClockAbove = max(revision, 1) + 1 + r.Bump }

// planned reports whether a release that ignored Plan and NoQuotas would create another cluster.
func (r *Restore) planned() bool { return r != nil && (!r.Plan.IsZero() || r.NoQuotas) }

func (r *Restore) hasNewSettings() bool {
	return r != nil && r.Plan.Placement != r.Plan.Placement.Basic()
}

// Make creates the directory of a node that begins with a backup, which save writes. identity returns the node's
// identity, with Restore set, for the SHA-256 of the backup. The steps then run before the identity is stored, and may
// write Tables. After an error, Make removes all that it has created.
func Make(fsys vfs.FS, path string, save func(io.Writer) error, identity func(sum []byte) Identity, steps ...func(*Dir) error) (err error) {
	there, err := fsys.List(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read data directory: %w", err)
	}
	if err := refuseUsed(path, there); err != nil {
		return err
	}
	made := []string{path}
	if err == nil {
		made = []string{fsys.PathJoin(path, identityFile), fsys.PathJoin(path, identityFile+newSuffix), fsys.PathJoin(path, restoreDir)}
	}
	d := &Dir{fs: fsys, path: path}
	sum, err := d.makeBackup(d.Backup(), save)
	if err == nil {
		d.id = identity(sum)
		err = d.commitRestore(steps)
	}
	if err == nil {
		return nil
	}
	for _, path := range made {
		if gone := fsys.RemoveAll(path); !errors.Is(gone, fs.ErrNotExist) {
			err = errors.Join(err, gone)
		}
	}
	return err
}

// commitRestore writes the identity last, because no node starts on a restore without it.
func (d *Dir) commitRestore(steps []func(*Dir) error) error {
	for _, step := range steps {
		if err := step(d); err != nil {
			return err
		}
	}
	return d.write()
}

// refuseUsed rejects a restore into a directory with these entries, unless it is empty.
func refuseUsed(path string, names []string) error {
	only := func(allowed ...string) bool {
		return !slices.ContainsFunc(names, func(name string) bool { return name != retryLockFile && !slices.Contains(allowed, name) })
	}
	switch {
	case only(lostAndFound):
		return nil
	case slices.Contains(names, restoreDir) && only(lostAndFound, restoreDir, lockFile, identityFile+newSuffix):
		return fmt.Errorf("%w: %s %s", ErrNotEmpty, path, unfinishedRestore)
	}
	return fmt.Errorf("%w: %s; pass another --data-dir, or move this one away", ErrNotEmpty, path)
}

// makeBackup creates the backup file and returns its SHA-256.
func (d *Dir) makeBackup(path string, save func(io.Writer) error) (sum []byte, err error) {
	dir := d.fs.PathJoin(d.path, restoreDir)
	if err := makeDurably(d.fs, dir); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	f, err := d.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	to := &hashed{to: f, sum: sha256.New()}
	if err = save(to); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = fsync.Dir(d.fs, dir)
	}
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	return to.sum.Sum(nil), nil
}

// hashed writes what it hashes.
type hashed struct {
	to  io.Writer
	sum hash.Hash
	buf []byte
}

// Write writes a copy: files may change what they are given to write.
func (h *hashed) Write(p []byte) (int, error) {
	_, _ = h.sum.Write(p) // never fails
	h.buf = append(h.buf[:0], p...)
	return h.to.Write(h.buf)
}

// Tables returns the directory with the state that a restore has prepared for the first start.
func (d *Dir) Tables() string { return d.fs.PathJoin(d.path, restoreDir, tablesDir) }

// Backup returns the file that the first start loads if it cannot use Tables.
func (d *Dir) Backup() string { return d.fs.PathJoin(d.path, restoreDir, backupFile) }

// SpentBackup returns the file to which Finish moves the backup, because deleting a large file is slow.
// The caller should delete it. Otherwise the next Open does.
func (d *Dir) SpentBackup() string { return d.fs.PathJoin(d.Temp(), "spent-backup") }

// removeBackup removes the backup that has been loaded, and its tables.
func (d *Dir) removeBackup() error {
	if d.id.Restore == nil {
		return nil
	}
	_ = d.fs.Rename(d.Backup(), d.SpentBackup()) // after a failure, the backup is deleted below
	if err := d.fs.RemoveAll(d.fs.PathJoin(d.path, restoreDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove loaded backup: %w", err)
	}
	return nil
}

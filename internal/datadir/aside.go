package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// damagedDir holds the data that repairs have set aside.
const damagedDir = "damaged"

// complete sets the data aside and installs the admitted identity, if there is one. It is idempotent.
func (r *Repairs) complete() error {
	record, d := r.current(), r.dir()
	if record.Admitted == nil || record.Damage == nil {
		return nil
	}
	if found, _ := d.read(); !found || d.id.DataDirID != record.Admitted.DataDirID {
		if err := r.setAside(record.Damage.Successor); err != nil {
			return fmt.Errorf("set the damaged data in %s aside: %w", r.path, err)
		}
		d.id = *record.Admitted
		if err := d.write(); err != nil {
			return err
		}
	}
	return r.update(func(next *repairRecord) error {
		next.Aside, next.Damage, next.Admitted = append(slices.Clip(next.Aside), *next.Damage), nil, nil
		return fsync.Dir(r.fs, r.path) // an earlier process may have died before it synced node.json
	})
}

// setAside durably moves the data to a subdirectory of damagedDir. node.json is copied, so that the directory never looks empty.
func (r *Repairs) setAside(name string) error {
	d, to := r.dir(), r.fs.PathJoin(r.path, damagedDir, name)
	if err := r.fs.MkdirAll(to, 0o700); err != nil {
		return err
	}
	if err := errors.Join(fsync.Dir(r.fs, r.fs.PathDir(to)), fsync.Dir(r.fs, r.path)); err != nil {
		return err
	}
	identity, err := d.readFile(r.fs.PathJoin(r.path, identityFile))
	if err == nil {
		err = d.writeFile(to, identityFile, identity)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, part := range []string{raftDir, stateDir} {
		if !r.has(part) || r.has(damagedDir, name, part) {
			continue
		}
		if err := r.fs.Rename(r.fs.PathJoin(r.path, part), r.fs.PathJoin(to, part)); err != nil {
			return err
		}
	}
	return errors.Join(fsync.Dir(r.fs, to), fsync.Dir(r.fs, r.path))
}

// StateBytes returns the size of the state's files, as far as they can be listed.
func (r *Repairs) StateBytes() (bytes uint64) {
	names, _ := r.fs.List(r.dir().State())
	for _, name := range names {
		if info, err := r.fs.Stat(r.fs.PathJoin(r.dir().State(), name)); err == nil {
			bytes += uint64(info.Size())
		}
	}
	return bytes
}

// Aside returns the repairs whose data has not been discarded. The caller must not change the slice.
func (r *Repairs) Aside() []Damage { return r.current().Aside }

// HasAside reports whether the directory may hold data that a repair has set aside.
func (d *Dir) HasAside() bool {
	names, err := d.fs.List(d.fs.PathJoin(d.path, damagedDir))
	return len(names) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist)
}

// PathOf returns the data directory that a repair sets aside.
func (r *Repairs) PathOf(d Damage) string { return r.fs.PathJoin(r.path, damagedDir, d.Successor) }

// Holds reports whether a repair's data is on the disk. An operator may have deleted it.
func (r *Repairs) Holds(d Damage) bool { return d.Successor != "" && r.has(damagedDir, d.Successor) }

// Discard deletes the data that a repair has set aside.
func (r *Repairs) Discard(d Damage) error {
	if path := r.PathOf(d); r.Holds(d) {
		if err := errors.Join(r.fs.RemoveAll(path), fsync.Dir(r.fs, r.fs.PathDir(path))); err != nil {
			return fmt.Errorf("delete %s: %w", path, err)
		}
	}
	return r.update(func(next *repairRecord) error {
		next.Aside = slices.DeleteFunc(slices.Clone(next.Aside), func(other Damage) bool { return other == d })
		return nil
	})
}

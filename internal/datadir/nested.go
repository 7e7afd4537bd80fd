package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// maxSearched bounds the files and directories that a first start examines below its data directory.
const maxSearched = 10_000

// ErrNested is returned if a node would create a cluster above or inside another data directory, or cannot rule that out.
var ErrNested = errors.New("cannot create a cluster in this data directory")

// nodeParts are the files of which a restored or started data directory has at least one.
var nodeParts = []string{restoreDir + "/" + backupFile, stateDir + "/" + markerFile, raftDir + "/" + markerFile}

// refuseNested rejects a start that may create a cluster although its path misses a cluster's data by some levels.
// The new cluster would grant that cluster's locks again.
func (d *Dir) refuseNested(c Config) error {
	if !d.mayCreateCluster(c) {
		return nil
	}
	switch found, err := findNested(d.fs, d.path); {
	case err != nil:
		return fmt.Errorf("%w: cannot check that %s has no cluster's data in a subdirectory: %w; "+
			"set --data-dir to the directory with the node's data, or to an empty directory for a new cluster", ErrNested, d.path, err)
	case found != "":
		return fmt.Errorf("%w: %s has a cluster's data in %s; to use that data, set --data-dir to that directory; "+
			"to start without it, move it out of %s", ErrNested, d.path, found, d.path)
	}
	// An operator may restore a backup below the directory that it replaces.
	if parent := d.fs.PathJoin(d.path, ".."); d.id.Restore == nil && isDataDir(d.fs, parent) {
		return fmt.Errorf("%w: %s has no data, but its parent %s has a cluster's; to use that data, set --data-dir to the parent; "+
			"to start without it, set --data-dir to a directory elsewhere", ErrNested, d.path, parent)
	}
	return nil
}

// mayCreateCluster reports whether the node is no member of a cluster yet, and may do other than join one.
func (d *Dir) mayCreateCluster(c Config) bool {
	if d.id.Whole || d.id.admitted() {
		return false
	}
	return c.Join == nil || d.id.Restore != nil
}

// isDataDir reports whether a directory is known to hold a node's identity and data.
func isDataDir(fsys vfs.FS, dir string) bool {
	identified, _ := hasAny(fsys, dir, []string{identityFile})
	filled, _ := hasAny(fsys, dir, nodeParts)
	return identified && filled
}

// findNested returns the nearest directory below root that has data of Latchkey or etcd, or "". It follows symbolic links.
func findNested(fsys vfs.FS, root string) (string, error) {
	s := search{fs: fsys, queue: []string{root}, seen: map[string]bool{resolve(root): true}}
	for len(s.queue) > 0 {
		dir := s.queue[0]
		s.queue = s.queue[1:]
		if dir != root {
			found, err := hasAny(fsys, dir, slices.Concat(nodeParts, etcdParts))
			if found {
				return dir, nil
			}
			s.note(dir, err)
		}
		s.note(dir, s.enqueueChildren(dir))
	}
	return "", s.failure
}

// search is the state of findNested.
type search struct {
	fs    vfs.FS
	queue []string
	// seen has the resolved paths of the directories that were queued.
	seen map[string]bool
	// entries counts the entries of the directories that were listed.
	entries int
	// failure is the first reason why the search is incomplete.
	failure error
}

// note records the failure to read a path. Only root can read lost+found, so that failure is expected.
func (s *search) note(path string, err error) {
	expected := s.fs.PathBase(path) == lostAndFound && errors.Is(err, fs.ErrPermission)
	if s.failure == nil && !expected && !absent(err) {
		s.failure = err
	}
}

func (s *search) enqueueChildren(dir string) error {
	if s.entries >= maxSearched {
		return errTooLarge
	}
	names, err := s.fs.List(dir)
	if err != nil {
		return err
	}
	s.entries += len(names)
	if s.entries > maxSearched {
		return errTooLarge
	}
	slices.Sort(names)
	for _, name := range names {
		path := s.fs.PathJoin(dir, name)
		info, err := s.fs.Stat(path)
		if err != nil || !info.IsDir() {
			s.note(path, err)
			continue
		}
		if target := resolve(path); !s.seen[target] {
			s.seen[target] = true
			s.queue = append(s.queue, path)
		}
	}
	return nil
}

var errTooLarge = fmt.Errorf("it has more than %d files", maxSearched)

// resolve returns the absolute path without symbolic links. It returns path itself if that is not on the real file system.
func resolve(path string) string {
	absolute, err := filepath.Abs(path)
	if err != nil {
		return path
	}
	resolved, err := filepath.EvalSymlinks(absolute)
	if err != nil {
		return path
	}
	return resolved
}

// hasAny reports whether one of the relative paths exists in dir.
func hasAny(fsys vfs.FS, dir string, parts []string) (bool, error) {
	var failure error
	for _, part := range parts {
		_, err := fsys.Stat(fsys.PathJoin(dir, part))
		if err == nil {
			return true, nil
		}
		if !absent(err) {
			failure = err
		}
	}
	return false, failure
}

// absent reports whether an error says that a path leads to nothing.
func absent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ELOOP)
}

package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
)

// damaged is the advice for a state that cannot be read.
const damaged = "check the disk, " + datadir.Lost

// errDamaged is returned for a state that can't be read.
var errDamaged = errors.New("data is damaged")

// stateLocation names the files of a state store in errors.
type stateLocation struct {
	dir *datadir.Dir
	// manifest is the result of currentManifest before the store was opened.
	manifest string
}

// damage says what to do about a state that can't be read. Details that Pebble puts on
// further lines are left out.
func (l stateLocation) damage(err error) error {
	text, _, _ := strings.Cut(err.Error(), "\n")
	return fmt.Errorf("%w: state in %s: %s; %s", errDamaged, l.dir.State(), text, damaged)
}

// explain says what to do about an error that a damaged state led to.
func (l stateLocation) explain(err error) error {
	switch {
	case errors.Is(err, errDamaged):
	case pebble.IsCorruptionError(err), errors.Is(err, mvcc.ErrCorrupt):
		return l.damage(err)
	case errors.Is(err, restore.ErrLost):
		return l.damage(fmt.Errorf("opened with %s: %w", l.manifest, err))
	case errors.Is(err, raft.ErrDisagree):
		return fmt.Errorf("state in %s, opened with %s: %w", l.dir.State(), l.manifest, err)
	}
	return err
}

// explainOpen says what to do about an error of pebble.Open.
func (l stateLocation) explainOpen(fsys vfs.FS, err error) error {
	if isSystemError(err) || !l.dir.Identity().Whole {
		return l.explain(fmt.Errorf("open state in %s: %w", l.dir.State(), err))
	}
	return l.damage(fmt.Errorf("open with %s: %w", cmp.Or(damagedSettings(fsys, l.dir.State()), l.manifest), err))
}

// isSystemError reports whether a system call has failed for another reason than a missing file. Such a failure may pass.
func isSystemError(err error) bool {
	return errors.As(err, new(syscall.Errno)) && !errors.Is(err, fs.ErrNotExist)
}

// currentManifest names the file that lists a state's tables, for errors. Pebble takes an unreadable end of
// that file for a torn write, and a missing marker for a new store, so either shows only as an older state.
func currentManifest(fsys vfs.FS, dir string) string {
	if name, err := atomicfs.ReadMarker(fsys, dir, "manifest"); err == nil && name != "" {
		return name
	}
	return "no marker.manifest file"
}

// damagedSettings names the file of a state's settings that is missing or unreadable, if any. Pebble's errors do not.
func damagedSettings(fsys vfs.FS, dir string) string {
	if version, err := atomicfs.ReadMarker(fsys, dir, "format-version"); err == nil && version == "" {
		return "no marker.format-version file"
	}
	names, _ := fsys.List(dir) // the caller has an error to report anyway
	for _, name := range names {
		if !strings.HasPrefix(name, "OPTIONS-") {
			continue
		}
		f, err := fsys.Open(fsys.PathJoin(dir, name))
		if err != nil {
			return name
		}
		text, err := io.ReadAll(f)
		options := raft.StateOptions(fsys, nil)
		options.EnsureDefaults()
		if errors.Join(err, f.Close(), options.CheckCompatibility(dir, string(text))) != nil {
			return name
		}
	}
	return ""
}

// maxStateFailures is how many times in a row the state's background work may
// fail before the node gives up on its disk.
const maxStateFailures = 10

// stateEvents stops the node if the background work of its state store finds damage or keeps failing.
type stateEvents struct {
	location stateLocation
	log      *slog.Logger
	fail     func(error)
	// failures counts the failures since the last memtable was written.
	failures atomic.Int64
}

// failed is called for each failed background write of the state. Pebble retries at once, and for ever.
func (s *stateEvents) failed(err error) {
	switch s.failures.Add(1) {
	case 1:
		s.log.Error("cannot write to the state store; retrying", slog.String("error", err.Error()))
	case maxStateFailures:
		s.fail(fmt.Errorf("write state in %s: %w; check the disk and free space, then start the node again", s.location.dir.State(), err))
	}
}

// damaged is called for each part of the state whose checksum is wrong.
func (s *stateEvents) damaged(i pebble.DataCorruptionInfo) { s.fail(s.location.damage(i.Details)) }

// flushed is called after each attempt to write a memtable.
func (s *stateEvents) flushed(i pebble.FlushInfo) {
	if i.Err == nil {
		s.failures.Store(0)
	}
}

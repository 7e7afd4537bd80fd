package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
)

// Sizes of the state's Pebble.
const (
	stateMemtable = 8 << 20
	// stateStopWrites is the number of sublevels in L0 at which Pebble blocks writes.
	stateStopWrites = 64
	// Blocks get one part in blockCacheShare of the memory limit, between these bounds.
	blockCacheShare = 16
	minBlockCache   = 4 << 20
	maxBlockCache   = 64 << 20
)

// stateCache returns the size of Pebble's cache for a memory limit, which is 0 if unknown. Pebble charges two
// memtables to the cache: the current one, and one that it flushes or keeps for reuse.
func stateCache(memory int64) int64 {
	return 2*stateMemtable + min(max(cmp.Or(memory/blockCacheShare, maxBlockCache), minBlockCache), maxBlockCache)
}

// stateOptions returns the options of a serving node's Pebble. memory is as for stateCache.
func stateOptions(fsys vfs.FS, log pebble.Logger, memory int64) *pebble.Options {
	options := raft.StateOptions(fsys, log)
	options.CacheSize, options.MemTableSize, options.MaxOpenFiles = stateCache(memory), stateMemtable, stateFiles()
	// Versions of many keys overlap the whole keyspace, so each compaction of L0 rewrites the next level. They are made rarer,
	// and filters keep the lookup of a version from reading a block of every table.
	options.L0CompactionThreshold = 32
	options.Levels[0].FilterPolicy = bloom.FilterPolicy(10)
	// A physical compaction beside heavy writes exceeds the default of 12, which stops every shard for seconds. A deep L0 slows the physical compaction instead.
	options.L0StopWritesThreshold = stateStopWrites
	return options
}

func (n *Node) openState(o *Options) error {
	n.stateGate = &compactionGate{FS: o.StateFS, dir: n.dir.State(), log: n.log}
	options := stateOptions(n.stateGate, pebbleLogger{log: o.Log, fatal: o.Fatal}, limitsOf(o.Config).Memory)
	options.EventListener = &pebble.EventListener{
		BackgroundError: n.stateFailed, FlushEnd: n.stateFlushed, DataCorruption: n.stateDamaged, CompactionEnd: n.stateGate.ended,
	}
	n.manifest = currentManifest(o.StateFS, n.dir.State())
	db, err := pebble.Open(n.dir.State(), options)
	if errno := syscall.Errno(0); errors.As(err, &errno) && !errors.Is(err, fs.ErrNotExist) || err != nil && !n.dir.Identity().Whole {
		return fmt.Errorf("open state in %s: %w", n.dir.State(), err)
	}
	if err != nil {
		return n.damage(fmt.Errorf("open with %s: %w", cmp.Or(damagedSettings(o.StateFS, n.dir.State()), n.manifest), err))
	}
	n.state = db
	n.stateGate.db.Store(db)
	return nil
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

// flushTimeout bounds how long a node that stops writes the state, so that less is to be applied again at its next start. A disk
// that fails may hold that up.
const flushTimeout = 5 * time.Second

// closeState writes the state, in which nothing changes any more, and closes it.
func (n *Node) closeState() error {
	flushed, err := n.state.AsyncFlush()
	if err == nil {
		select {
		case <-flushed:
		case <-time.After(flushTimeout):
		}
	}
	return errors.Join(err, n.state.Close())
}

// maxStateFailures is how many times in a row the state's background work may
// fail before the node gives up on its disk.
const maxStateFailures = 10

// stateFailed is called for each failed background write of the state. Pebble retries at once, and for ever.
func (n *Node) stateFailed(err error) {
	switch n.stateFailures.Add(1) {
	case 1:
		n.log.Error("cannot write to the state store; retrying", slog.String("error", err.Error()))
	case maxStateFailures:
		n.fail(fmt.Errorf("write state in %s: %w; check the disk and free space, then start the node again", n.dir.State(), err))
	}
}

// damaged is the advice for a state that cannot be read.
const damaged = "check the disk, " + datadir.Lost

// errDamaged is returned for a state that can't be read.
var errDamaged = errors.New("data is damaged")

// stateDamaged is called for each part of the state whose checksum is wrong.
func (n *Node) stateDamaged(i pebble.DataCorruptionInfo) { n.fail(n.damage(i.Details)) }

// damage says what to do about a state that can't be read. Details that Pebble puts on
// further lines are left out.
func (n *Node) damage(err error) error {
	text, _, _ := strings.Cut(err.Error(), "\n")
	return fmt.Errorf("%w: state in %s: %s; %s", errDamaged, n.dir.State(), text, damaged)
}

// explain says what to do about an error that a damaged state led to.
func (n *Node) explain(err error) error {
	switch {
	case errors.Is(err, errDamaged):
	case pebble.IsCorruptionError(err), errors.Is(err, mvcc.ErrCorrupt):
		return n.damage(err)
	case errors.Is(err, restore.ErrLost):
		return n.damage(fmt.Errorf("opened with %s: %w", n.manifest, err))
	case errors.Is(err, raft.ErrDisagree) && n.state != nil:
		return fmt.Errorf("state in %s, opened with %s: %w", n.dir.State(), n.manifest, err)
	}
	return err
}

// stateFlushed is called after each attempt to write a memtable.
func (n *Node) stateFlushed(i pebble.FlushInfo) {
	if i.Err == nil {
		n.stateFailures.Store(0)
	}
}

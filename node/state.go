package node

import (
	"cmp"
	"errors"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/raft"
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

// storage is a data directory with its open state store.
type storage struct {
	stateLocation

	db   *pebble.DB
	gate *compactionGate
	// space is the budget for temporary files.
	space *diskspace.Budget
}

// openStorage opens the state store of a data directory.
func (e *env) openStorage(dir *datadir.Dir) (*storage, error) {
	fsys := e.options.StateFS
	location := stateLocation{dir: dir, manifest: currentManifest(fsys, dir.State())}
	gate := &compactionGate{FS: fsys, dir: dir.State(), log: e.log}
	events := &stateEvents{location: location, log: e.log, fail: e.fail}
	options := stateOptions(gate, pebbleLogger{log: e.log, fatal: e.fatal}, limitsOf(e.flags).Memory)
	options.EventListener = &pebble.EventListener{
		BackgroundError: events.failed, FlushEnd: events.flushed, DataCorruption: events.damaged, CompactionEnd: gate.ended,
	}
	db, err := pebble.Open(dir.State(), options)
	if err != nil {
		return nil, location.explainOpen(fsys, err)
	}
	gate.db.Store(db)
	s := &storage{stateLocation: location, db: db, gate: gate, space: newBudget(fsys, dir, db, gate)}
	e.shutdown.addCloser(closeState, s.close)
	return s, nil
}

// flushTimeout bounds how long a node that stops writes the state, so that less is to be applied again at its next start. A disk
// that fails may hold that up.
const flushTimeout = 5 * time.Second

// close writes the state, in which nothing changes any more, and closes it.
func (s *storage) close() error {
	flushed, err := s.db.AsyncFlush()
	if err == nil {
		select {
		case <-flushed:
		case <-time.After(flushTimeout):
		}
	}
	return errors.Join(err, s.db.Close())
}

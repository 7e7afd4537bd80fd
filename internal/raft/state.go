package raft

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// stateFormat is the Pebble format of all releases so far. Pebble upgrades a store irreversibly when
// it opens it, so raising this needs a new data directory format.
const stateFormat = pebble.FormatValueSeparation

// StateOptions returns the Pebble options for the state of a node's replicas.
//
// Pebble's write-ahead log is disabled. Each batch holds the changes of some entries and their applied index. The Raft
// log is fsynced before entries apply, and keeps them until the state is flushed (compact.go). A crash leaves a
// consistent earlier state, on which the log is replayed.
//
// Any other write to this Pebble is durable only after Syncer.Sync or Pebble's Flush has returned.
func StateOptions(fs vfs.FS, log pebble.Logger) *pebble.Options {
	o := &pebble.Options{FS: fs, FormatMajorVersion: stateFormat, DisableWAL: true, Logger: log}
	// An ingested snapshot is durable once its tables are in the manifest. By default Pebble may queue them with the
	// memtables instead, where a crash would lose them without a write-ahead log.
	o.Experimental.DisableIngestAsFlushable = func() bool { return true }
	return o
}

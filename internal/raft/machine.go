package raft

import (
	"iter"

	"github.com/cockroachdb/pebble/v2"
)

// Machine is a replicated state machine. It stores its state in the node's Pebble, under the replica's Prefix. These
// methods are called by one goroutine at a time. A machine provides and synchronizes its own read methods.
//
// Applying is deterministic: it reads nothing but the state and the command.
type Machine interface {
	// Apply starts a run of commands whose changes go into b.
	Apply(b *pebble.Batch) Run
	// BeginReload is called before a snapshot replaces the state. Reload is called afterwards, and must rebuild the
	// in-memory state from Pebble.
	BeginReload()
	Reload() error
}

// Run is the application of the commands that one Pebble batch covers.
type Run interface {
	// Command applies one command. It builds the result only if want is true, which means that a local caller waits. A
	// rejected command changes nothing, and every replica must reject it alike. failed is an error reading or writing the
	// state, and stops the node.
	Command(c Command, want bool) (result any, rejected, failed error)
	// Begin is called when a new term's begin entry applies. No command of an earlier term applies after it.
	Begin() error
	// Finish puts the last changes into the batch, before it is committed.
	Finish() error
	// Overflow is called after Finish. It returns the records that exceed MaxBatchBytes and are to be set in addition to
	// the batch, in key order, or nil if there are none. None of their keys is in the batch.
	Overflow() iter.Seq2[[]byte, []byte]
	// Publish makes the committed changes visible to readers.
	Publish()
}

// Leadership is notified when a replica starts and stops serving as leader. The calls for one replica are serialized.
type Leadership interface {
	// Began is called before the first request of a term is served: the
	// replica's own state holds everything that earlier leaders committed.
	Began(term uint64)
	// Ended is called when the term is no longer served.
	Ended()
	// Tick is called at every tick of the host while the term is served.
	Tick()
}

package raft

import _ "unsafe" // for go:linkname

// Lengths of what dragonboat keeps in memory for each replica, which its own values make for few replicas that are busy.
// It reads other values from a file in the working directory only, and so they are set here.

// dragonboat keeps what a replica has not applied yet in a slice, and makes a new one of
// entrySliceSize entries (80 bytes each) whenever one entry or none is left, or room for less than
// minEntrySliceSize. With its own 512 and 96 that is 40 KiB to allocate and to clear for nearly each entry of
// a replica that is not busy: three quarters of all bytes that a node allocates then. A slice
// that is too small grows.
//
//go:linkname entrySliceSize github.com/lni/dragonboat/v4/internal/raft.entrySliceSize
var entrySliceSize uint64

// minEntrySliceSize has to be below entrySliceSize.
//
//go:linkname minEntrySliceSize github.com/lni/dragonboat/v4/internal/raft.minEntrySliceSize
var minEntrySliceSize uint64

// A replica has two arrays for each kind of what waits for its next step, of the next three
// lengths. With dragonboat's own 2,048, 4,096 and 1,024 they take 0.8 MiB more of each replica, full of pointers that
// each garbage collection follows.

// incomingProposalsMaxLen is for proposals. A leader has maxFlight under way, beside those that it
// has given up while the step waited for the disk. One too many is refused, and a call made again.
//
//go:linkname incomingProposalsMaxLen github.com/lni/dragonboat/v4.incomingProposalsMaxLen
var incomingProposalsMaxLen uint64

// incomingReadIndexMaxLen is for reads of confirmations, maxReads of each. One too many is refused, and the
// confirmation made again.
//
//go:linkname incomingReadIndexMaxLen github.com/lni/dragonboat/v4.incomingReadIndexMaxLen
var incomingReadIndexMaxLen uint64

// receiveQueueLen is for messages of other replicas: those of a tenth of a second under load. One too many is
// dropped, as the network may do.
//
//go:linkname receiveQueueLen github.com/lni/dragonboat/v4.receiveQueueLen
var receiveQueueLen uint64

// pendingProposalShards is the number of parts that what is known of proposals under way is divided into, so that
// many goroutines may propose at once. Each part of dragonboat's own 16 takes 5 KiB, and is looked at with
// each tick.
//
//go:linkname pendingProposalShards github.com/lni/dragonboat/v4.pendingProposalShards
var pendingProposalShards uint64

// maxEntriesToApplySize bounds the bytes of one apply task. A replica queues up to 64 tasks, so
// dragonboat's own 64 MiB lets a replica that restarts or catches up hold its whole log in memory.
//
//go:linkname maxEntriesToApplySize github.com/lni/dragonboat/v4/internal/raft.maxEntriesToApplySize
var maxEntriesToApplySize uint64

// maxEntrySize bounds the entries of one Replicate message. A leader reads that much of its log for each heartbeat
// response of a lagging follower, on a worker that other shards share. Dragonboat's own value is 64 MiB.
//
//go:linkname maxEntrySize github.com/lni/dragonboat/v4/internal/raft.maxEntrySize
var maxEntrySize uint64

func init() {
	maxEntrySize = 16 << 20
	maxEntriesToApplySize = 1 << 20
	entrySliceSize = 16
	minEntrySliceSize = 4
	incomingProposalsMaxLen = 64
	incomingReadIndexMaxLen = 64
	receiveQueueLen = 256
	pendingProposalShards = 1
}

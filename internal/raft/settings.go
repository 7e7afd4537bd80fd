package raft

import _ "unsafe" // for go:linkname

// Dragonboat's per-replica buffer sizes suit a few busy replicas. It reads overrides only from a file in the working
// directory, so this file sets its variables directly.

// Dragonboat keeps a replica's unapplied entries in a slice. It allocates a new one of entrySliceSize entries (80 bytes
// each) whenever at most one entry is left, or fewer than minEntrySliceSize are free. With the defaults of 512 and 96,
// a lightly loaded replica allocates and clears 40 KiB for nearly every entry, which is three quarters of the node's
// allocations. A slice that is too small grows.
//
//go:linkname entrySliceSize github.com/lni/dragonboat/v4/internal/raft.entrySliceSize
var entrySliceSize uint64

// minEntrySliceSize has to be below entrySliceSize.
//
//go:linkname minEntrySliceSize github.com/lni/dragonboat/v4/internal/raft.minEntrySliceSize
var minEntrySliceSize uint64

// The next three variables size a replica's input queues, each of which has two arrays. The defaults of 2,048, 4,096
// and 1,024 cost an extra 0.8 MiB per replica, full of pointers that every garbage collection scans.

// incomingProposalsMaxLen bounds queued proposals. A leader has maxFlight of them, plus any that timed out while the
// Raft step waited for the disk. An excess proposal is rejected, and its callers retry.
//
//go:linkname incomingProposalsMaxLen github.com/lni/dragonboat/v4.incomingProposalsMaxLen
var incomingProposalsMaxLen uint64

// incomingReadIndexMaxLen bounds queued ReadIndex requests, of which a confirmation has up to maxReads. An excess
// request is rejected and retried.
//
//go:linkname incomingReadIndexMaxLen github.com/lni/dragonboat/v4.incomingReadIndexMaxLen
var incomingReadIndexMaxLen uint64

// receiveQueueLen bounds queued messages from other replicas, at about 100 ms of traffic under load. An excess message
// is dropped, which Raft tolerates.
//
//go:linkname receiveQueueLen github.com/lni/dragonboat/v4.receiveQueueLen
var receiveQueueLen uint64

// pendingProposalShards is the number of partitions of a replica's table of pending proposals, which only help
// concurrent proposers. Each of the default 16 takes 5 KiB and is visited at every tick.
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

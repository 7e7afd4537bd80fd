// Package raftlog stores the Raft logs of all replicas of a host in one sequence of files, so that
// one fsync makes the writes of all of them durable. It implements dragonboat's log store
// (raftio.ILogDB).
//
// # Files
//
// A log is a directory of segments, which are files with increasing numbers as names. Frames are
// appended to the newest segment. When it is full, the log seals it and starts the next. A frame is
//
//	checksum (4) | length of payload (4) | segment (8) | synced (8) | payload | zeros to a multiple of 8
//
// All integers are little-endian. The checksum is a CRC-32C of everything after it, up to the end
// of the payload. The payload is a sequence of items, each about one replica; see item.go.
//
// The segment field is the segment's number and 32 random bits, chosen when the segment was
// started. Files are reused, because an fsync is faster if the file's length does not change. The
// field distinguishes a segment's frames from those left over from the file's earlier use. The
// random bits also keep a client from writing a value that looks like a frame.
//
// # Durability
//
// A call that writes entries, a snapshot, or a new term or vote returns after its frame has been
// fsynced. Calls that arrive while the disk is busy share the next fsync.
//
// A call that only advances the commit index does not wait for an fsync. Raft learns that index
// again after a crash, and ReadRaftState never returns one below the newest snapshot. The exception
// is the commit of a membership change, which is fsynced: it decides whose votes form a quorum, and
// the removed member may be gone for good.
//
// # Torn writes and damage
//
// A power cut may persist any part of the writes since the last fsync, in any order. An unreadable
// frame is therefore the end of the log, unless there is evidence that it had been fsynced:
//
//   - Its segment is sealed.
//   - The synced field of a later frame points past it. That field is the offset up to which the
//     segment had been fsynced when the later frame was built.
//   - The sync marker (marker.go) points past it. The marker also exposes a newest segment that
//     is missing or unreadable.
//
// With such evidence the log is damaged, and Open fails. Each start begins a new segment, so that
// nothing is appended after a torn frame. That segment's checkpoint also copies the entries that
// are readable but not known to have been fsynced, because they may exist only in the page cache.
//
// # Reclaiming space
//
// Each segment starts with a checkpoint. It lists the older segments that are needed, with their
// lengths, and has all of each replica's state except its entries. So an older segment is needed
// only for its entries. If it has few live entries left, they are copied into the next segment. A
// segment without live entries is removed, or kept for reuse, after the new checkpoint has been
// fsynced.
package raftlog

// Package undo returns the keys under a prefix to an earlier state, through etcd's API.
//
// Clients may write to the prefix and hold locks under it meanwhile. Permissions, quotas and resharding apply as to any
// client.
//
// # Find
//
// Find replays the prefix's deletions with a watch, and counts the deleted keys that had no lease and were not a lock's
// queue entry. The first 16 bytes of a value are enough to recognize an entry, so the watch has the gRPC metadata
// "latchkey-prev-value-limit: 16". The server then cuts each previous value that it reads from history to that length. etcd
// ignores the metadata.
//
// A replay can be silent while the server skips other events or collects a large revision. After each timeout, the command
// tests the server by counting the prefix's keys, and keeps the stream for a bounded number of timeouts while that read
// succeeds. The server holds the events of a whole revision in memory, without their values, and sends them in fragments.
//
// # Plan
//
// Plan reads the current revision linearizably, and calls it the base revision. It compares the prefix at that revision
// with the earlier state, which comes from the history or from a backup. It streams each change to the plan file, with the
// key's mod revision. It skips a key that, in either state, has a lease or is a queue entry.
//
// It reads with RangeStream, and resumes a broken stream after the last key. It reads in pages only if the server lacks
// that call, because the server counts all remaining keys for each page. At a past revision, that makes the whole read
// quadratic.
//
// # Apply
//
// Apply verifies the plan file's checksum and cluster ID. It then works in batches:
//
//  1. Read the batch's keys.
//  2. Replay the deletions since the base revision, up to the revision of step 1. This finds keys that were created and
//     deleted again after the plan, which a read cannot show. A bounded memory of deleted keys serves later batches. Beyond
//     it, each batch replays its own range from the base revision.
//  3. Drop each key that was written since the base revision. Such a key counts as done if it already has the planned
//     state, and otherwise as a conflict.
//  4. Write the rest in one transaction that compares each mod revision. After a failed comparison or an unknown outcome,
//     go to step 1.
//
// Apply stops if a compaction removes revisions that it has yet to replay, unless --ignore-compaction lets it replay only the
// remaining history. It also stops before the store passes 90% of its quota, so that NOSPACE does not block acquires.
// That needs a user who may call Status.
//
// A comparison cannot see a deletion. So if another client creates and deletes a key between steps 1 and 4, the key is
// restored. That interval can include a timeout and a retry.
//
// Invariant: apply makes only the writes that plan has printed, and none replaces or deletes a version that is newer than
// the plan. Attaching a lease creates a new version, so a key that got a lease after the plan is safe too.
//
// This package is not a public API.
package undo

// Package mvcc stores the versioned keys of one replica: current state, history, compaction
// and watchers. A Store's responses match etcd's field for field.
//
// The package starts no goroutine, reads no clock or randomness, and knows nothing of Raft.
// The caller validates requests, applies commands from one goroutine, owns the Pebble batch,
// reports which leases exist, and schedules physical compaction (CompactPhysically).
//
// # Usage
//
//	w := s.NewWriter(batch, leases)         one applied batch
//	w.Put, w.DeleteRange, w.Txn, …          see the batch's earlier writes
//	w.Finish(); batch.Commit(); w.Publish() make it visible to readers and watchers
//
//	v := s.View(); defer v.Close()          one consistent state, any goroutine
//	v.Range, v.Txn, v.RangeStream, …
//
//	g := s.NewGroup(); defer g.Close()      the watchers of one client stream
//	g.Add, <-g.Ready(), g.Poll, g.Progress
//
// A rejected command (see Rejected) changes no key, and every replica rejects it. Any other
// error is a storage failure that leaves the Store unusable until Reload.
//
// # Layout
//
// In Pebble, under the caller's prefix:
//
//	k | escaped key | ^revision | ^sub  ->  create, version, lease, value | tombstone
//	h | revision | sub                  ->  key
//	h | revision | sub | n              ->  length, key, length, key …
//	a | …                               ->  the journal of short-lived keys (docs/design/storage.md#journal)
//	m | "applied"                       ->  revision, compaction, bytes added
//	m | "swept"                         ->  physically compacted up to, bytes removed
//	m | "base"                          ->  revision of the newest compacted change
//	t | transaction                     ->  bound, shared key locks, exclusive key locks
//	d | t | sequence                    ->  recent changes to those (internal/format/delta)
//
// A key's versions are adjacent, newest first, so reading it at any revision takes one seek.
// The history index lists changes in order, up to 128 per entry, for watchers and CompactPhysically.
//
// In memory, as copy-on-write B-trees:
//
//	cur        key -> latest version, with its value if short
//	creations  directory, create revision, key
//
// The first serves current reads and counts. The second finds the first or last created key
// of a directory, which locks need, and is built on first use.
//
// # Invariants
//
// The store's revision only grows, and only Insert writes at or below it, to locked keys. Each
// revision belongs to one command, whose changes are published together.
//
// Reads at or above the compaction revision behave as if nothing had been removed. CompactPhysically
// removes only superseded versions and tombstones below that revision, and never a version
// that an open View may read.
//
// The store's size is the bytes added minus the bytes removed. Each counter has one writer
// and is stored in the same batch as the change that it counts.
//
// A watcher either receives changes as they are published or catches up from history. It
// switches under the mutex that publishes state, so no change is missed or repeated.
//
// This package is not a public API.
package mvcc

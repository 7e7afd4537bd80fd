// Package compactor compacts a store's history automatically.
//
// Retention implements --auto-compaction-mode. Quota compacts when the store nears its quota, and throttles acquires
// that outrun that compaction. RunShrinker returns the freed space to the file system. See docs/design/disk-space.md.
//
// This package is not a public API.
package compactor

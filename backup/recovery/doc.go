// Package recovery builds a backup from the surviving data directories of a cluster that has
// permanently lost its quorum. It does not modify the directories.
//
// If a majority of a shard's replicas survives, no acknowledged write is missing. Otherwise
// each shard may have lost different writes. See docs/design/storage.md.
//
// This package is not a public API.
package recovery

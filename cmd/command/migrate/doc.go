// Package migrate freezes an etcd or Latchkey cluster, saves a snapshot for the other kind, and keeps that snapshot
// current until the cluster has stopped. See docs/design/migration.md.
//
// This package is not a public API.
package migrate

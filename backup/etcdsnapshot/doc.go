// Package etcdsnapshot converts an etcd snapshot into a Latchkey backup, and back.
//
// A snapshot is a bbolt database followed by its SHA-256. The package reads the buckets key,
// lease, auth, authUsers, authRoles and meta. It drops history, members and alarms.
//
// This package is not a public API.
package etcdsnapshot

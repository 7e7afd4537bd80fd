// Package lockcmd defines the Raft command behind the lock API: a conditional change of one queue entry
// together with its leases. Package lock builds commands, and the entry's shard evaluates their conditions
// when it applies them. See docs/design/locks.md.
package lockcmd

//go:generate go run -C ../../../tools ./protogen ../internal format/lockcmd/command.proto

package etcdsnapshot

import "maps"

// Leases returns the granted TTL of each lease in seconds, by ID.
func (s *Snapshot) Leases() map[int64]int64 { return maps.Clone(s.leases) }

// Auth reports whether auth is enabled, and the revision of the users and roles.
func (s *Snapshot) Auth() (enabled bool, revision uint64) { return s.auth.Enabled, s.auth.AuthRevision }

// Package latchkeyv1 holds Latchkey's own gRPC services: Checks (checks.proto), Locks and Expiries (locks.proto),
// LockStream (lock_stream.proto), Members (members.proto), Placement (placement.proto), Quotas (quotas.proto),
// Upgrades (upgrades.proto) and Usage (usage.proto).
package latchkeyv1

//go:generate go run -C ../../../tools ./protogen ../api latchkey/v1/checks.proto latchkey/v1/locks.proto latchkey/v1/lock_stream.proto latchkey/v1/members.proto latchkey/v1/placement.proto latchkey/v1/quotas.proto latchkey/v1/upgrades.proto latchkey/v1/usage.proto
//go:generate go run -C ../../../tools ./jsongen ..

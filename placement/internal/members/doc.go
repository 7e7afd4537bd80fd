// Package members reconciles each shard's replicas with the system shard's membership record.
// It adds replicas for new nodes, promotes them after they catch up, and removes those of
// leaving nodes. It also carries out the moves that the shards' records ask for (move.go).
//
// Each shard's leader takes one step at a time and stores no plan. step.go computes the next
// step as a pure function, and driver.go executes it. See docs/design/membership.md.
package members

// Package placement is the placement service, which runs on every member. It starts and stops the member's data
// replicas, bypasses those that would delay clients, starts elections, moves replicas and leaders between nodes, splits
// and merges shards, and checks the cluster's health.
//
// [NewService] is its entry point, and DESIGN.md lists its parts. It is not a public API.
package placement

// Package placement is the placement service, which runs on every member. It starts and stops the member's data
// replicas, moves replicas and leaders between nodes, splits and merges shards, and checks the cluster's health.
//
// [NewService] is its only entry point. The other exported names remain for programs written against earlier
// releases. DESIGN.md lists the service's parts.
package placement

// Package cluster tests multi-node clusters under crashes, pauses, partitions, disk faults
// and membership changes.
package cluster

// Package clusterid defines the header by which a node names its cluster, and a client restricts a request to one cluster.
// See docs/design/cluster-check.md.
package clusterid

import "strconv"

const (
	// Header is the HTTP header.
	Header = "Latchkey-Cluster"
	// Key is the gRPC metadata key.
	Key = "latchkey-cluster"
	// Any is the value of a request that every cluster may serve.
	Any = "*"
	// Rejection is the error message for a request that names another cluster.
	Rejection = "latchkey: this node belongs to another cluster than the request names"
)

// Format returns the header's value for a cluster ID.
func Format(id uint64) string { return strconv.FormatUint(id, 16) }

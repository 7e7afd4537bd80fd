// Package locktxn defines the gRPC metadata with which a client marks a transaction of etcd's API as part of a lock or an
// election. A marked write starts the default compaction, as the lock API does. etcd ignores the mark.
package locktxn

import (
	"context"

	"google.golang.org/grpc/metadata"
)

const markKey = "latchkey-lock-txn"

// Mark returns a context whose requests have the mark.
func Mark(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, markKey, "1")
}

// Marked reports whether an incoming request has the mark.
func Marked(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, markKey)) > 0
}

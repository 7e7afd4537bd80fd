// Package valuelimit defines the gRPC metadata with which a watch stream asks for only the start of each previous
// value. It is a hint: etcd and earlier releases ignore it, and live events may have whole values.
package valuelimit

import (
	"context"
	"strconv"

	"google.golang.org/grpc/metadata"
)

// key has the limit in bytes, as a decimal number.
const key = "latchkey-prev-value-limit"

// Ask returns a context whose watch streams need only the first bytes of each previous value.
func Ask(ctx context.Context, bytes int) context.Context {
	return metadata.AppendToOutgoingContext(ctx, key, strconv.Itoa(bytes))
}

// Asked returns the limit of an incoming stream, or 0 if it has no valid one.
func Asked(ctx context.Context) int {
	for _, value := range metadata.ValueFromIncomingContext(ctx, key) {
		if bytes, err := strconv.Atoi(value); err == nil && bytes > 0 {
			return bytes
		}
	}
	return 0
}

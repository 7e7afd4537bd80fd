package api

import (
	"context"
	"net/http"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/latchkey-db/latchkey/api/clientconn"
)

// forwardedFor is the metadata whose last element is the address of an HTTP client. The gateway sets it too.
const forwardedFor = "x-forwarded-for"

// withCaller passes an HTTP request's address and trace context on to the gRPC call that serves it.
func withCaller(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pairs := []string{forwardedFor, clientconn.HostOf(r.RemoteAddr)}
		for _, name := range []string{"Traceparent", "Tracestate"} {
			// gRPC fails a call whose metadata is not printable ASCII.
			if value := r.Header.Get(name); value != "" && !strings.ContainsFunc(value, func(c rune) bool { return c < ' ' || c > '~' }) {
				pairs = append(pairs, name, value)
				r.Header.Set(runtime.MetadataHeaderPrefix+name, value) // the gateway builds its own metadata
			}
		}
		next.ServeHTTP(w, r.WithContext(metadata.AppendToOutgoingContext(r.Context(), pairs...)))
	})
}

// remoteOf returns the IP address from which a call came.
func remoteOf(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil && p.Addr.Network() != "bufconn" {
		return clientconn.HostOf(p.Addr.String())
	}
	// Earlier elements come from the client and cannot be trusted.
	chain := strings.Join(metadata.ValueFromIncomingContext(ctx, forwardedFor), ",")
	return strings.TrimSpace(chain[strings.LastIndexByte(chain, ',')+1:])
}

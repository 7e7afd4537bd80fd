// Package clientconn manages a server's client connections. It enforces the connection limit by eviction, detects stalled
// transfers, and passes TLS connections to the gRPC or the HTTP server. See docs/design/overload.md#connections.
//
// This package is not a public API.
package clientconn

// Package api serves etcd's v3 gRPC services, the Locks service, their JSON forms, and the
// health and metrics endpoints, all on one port.
//
// It implements etcd's request and response rules without knowing how keys are stored. Its
// dependencies are the interfaces in backend.go, supplied through Config.
//
// # Request path
//
// Every request passes these stages in order:
//
//  1. Interceptors recover from panics, record metrics, log failures, check metadata, and
//     register streams so that Stop can end them.
//  2. Authentication (gate.go) identifies the user. The backend checks key permissions
//     against the state that it reads or changes.
//  3. Admission (quota.go) rejects a write that would exceed the quota and raises NOSPACE.
//  4. Validation (validate.go) checks the request itself, in etcd's order.
//  5. Active alarms reject writes: all under CORRUPT, those that grow the store under NOSPACE.
//  6. The backend runs the request, unless its context has ended.
//
// header.go fills in the response header. Only errors.go creates gRPC status errors.
//
// # HTTP
//
// The JSON API under /v3 is etcd's generated gateway. It calls a second, in-process gRPC
// server (Server.inner), so the per-connection stream limit does not apply to all HTTP
// clients together. Bodies and WebSocket messages are limited in size. The first message of
// a stream is parsed before the stream opens, so a malformed one gets an error response.
// access.go checks the host and origin of every request.
//
// The lock API under /api/v1 passes the same stages as gRPC (inprocess.go). Its paths are
// read before net/http cleans them, so a lock may be named "/a//b".
//
// # Sharing the port
//
// Without TLS, HTTP/2 connections go to gRPC and all others to net/http. With TLS, a client
// that offers only HTTP/2 goes to gRPC if its first request is a gRPC call (sniff.go). All
// others go to net/http, which passes gRPC calls to Server.inner.
//
// # Streams
//
// A stream's handler is its only sender. A second goroutine reads requests, because gRPC
// unblocks a read only after the handler returns; Server.Stop waits for these readers. A
// LeaseKeepAlive handler also starts and waits for a few workers.
//
// A watch handler registers watchers, polls them and sends. Statement order alone therefore
// puts a create response before the watcher's events, and a progress response after all
// events up to its revision. If the client stops reading, flow control blocks the handler,
// and its watchers later catch up from history.
package api

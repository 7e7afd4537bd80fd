// Package callmux is the server side of the lock stream's transport. It runs the calls of a stream concurrently,
// batches their results and sends heartbeats. The meaning of a call is up to its Peer.
//
// See docs/design/lock-stream.md.
//
// This package is not a public API.
package callmux

// Package callstream is the client side of the lock stream's transport. It batches calls, watches heartbeats and
// replaces streams. Its probes are reads and renewals. It never repeats an acquire or a removal, so its user sees every
// attempt that can change a queue.
//
// See docs/design/lock-stream.md.
package callstream

// Package callstream is the client side of the lock stream's transport. It batches calls, watches heartbeats and
// replaces streams. It never repeats a call: its user sees every attempt, and falls back to unary calls.
//
// See docs/lock-stream.md and docs/design/lock-stream.md.
package callstream

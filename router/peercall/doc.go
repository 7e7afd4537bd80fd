// Package peercall declares the calls between nodes. A package declares each of its calls once, as a [Method], and gives it
// a handler with [Table.Serve]:
//
//	var missed = peercall.Node.Declare(28, "Missed", peercall.AnyNode, (*peercall.Wire).Uint[uint64], (*peercall.Wire).Bool)
//
// A request is the method's number and its fields. A response is a code, and then its fields or an error's text.
// One function describes the fields of a message, both for encoding and for decoding; see [Wire].
//
// # Compatibility
//
// Different versions communicate during an upgrade, so numbers and field positions never change, and a number is never
// reused. New fields are appended, and older nodes ignore them. A sender may omit a field only if its release or the
// negotiated protocol version lacks it. A message whose last field extends to its end needs a new method instead.
// An unknown method is rejected and has no effect.
//
// This package is not a public API.
package peercall

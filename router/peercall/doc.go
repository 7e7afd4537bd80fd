// Package peercall declares the calls between nodes. A package declares each of its calls once, with [Target.Declare], and
// gives it a handler with [Table.Serve]. example_test.go shows both, and the call.
//
// A request is the method's number and its fields. A response is a code, and then its fields or an error's text.
// One function describes the fields of a message, both for encoding and for decoding; see [Wire].
//
// To add a method:
//
//   - Choose a number from 131 to 199. The binary panics at startup if the number is taken.
//   - If only a leader can respond, declare [Leadership] and confirm the leadership in the handler. Add the call to
//     internal/test/sim/named_proof_test.go, which makes it on a partitioned leader.
//   - Pin the bytes with Pin of internal/test/peertest.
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

// Package delivery bounds the memory and the CPU that a node spends on watch events until clients have read them.
//
// A [Node] has the node-wide accounts, and each client stream has a [Stream]. An event is first queued, which the
// stream admits or refuses at once. A refused event is read from history later, in a step that the stream schedules.
// Large batches from history and large messages take part of the events budget until they are written.
//
// See docs/design/watches.md.
package delivery

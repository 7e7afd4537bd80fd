// Package fastpb encodes and decodes the most frequent Raft commands without reflection: lock commands, puts, deletes
// and flat transactions. It produces the same bytes and messages as the generated codec.
//
// The package declines everything else, such as unknown fields, nested transactions, large messages and fields in an
// unusual order. The caller then uses the generated codec, which alone decides whether a message is invalid.
package fastpb

// maxBytes is the size of the largest message. It bounds the memory that is kept for reuse.
const maxBytes = 8 << 10

// varintTag and bytesTag return the tag of a field whose number is below 16.
func varintTag(field byte) byte { return field << 3 }
func bytesTag(field byte) byte  { return field<<3 | 2 }

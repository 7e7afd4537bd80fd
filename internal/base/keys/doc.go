// Package keys provides key spans, etcd's range_end rules and order-preserving encodings.
//
// Keys are arbitrary bytes and sort bytewise. etcd's (key, range_end) pair is converted to a
// Span at the API boundary:
//
//	key   range_end   span
//	"a"   ""          ["a", "a\x00")     one key
//	"a"   "\x00"      ["a", no bound)    every key from "a" on
//	"a"   "c"         ["a", "c")         the usual form
//	"c"   "a"         empty              not an error
//
// The encodings compose storage keys. AppendEscaped writes a key so that a suffix cannot
// affect its order. Integers are fixed-width and sort ascending, or descending in the Desc
// variants.
package keys

// Package peer is the transport between nodes. It carries opaque calls and Raft frames.
//
// Each stream has its own connection, so that none blocks another:
//
//	calls      batched requests and responses; one stream to each peer
//	messages   one-way frames between two Raft hosts
//	snapshot   chunks, each acknowledged before the next is sent
//
// A connection starts with a mutually authenticated handshake (handshake.go), which must
// finish within three times Config.Timeout. Each side then sends at least eight messages per
// Config.Timeout. The dialer closes a stream after one Config.Timeout of silence, the listener
// after two. Nothing is resent: a call written to a stream that breaks returns ErrLost.
//
// See docs/design/replication.md.
package peer

package relay

import (
	"encoding/binary"
	"errors"

	"github.com/latchkey-db/latchkey/internal/peer"
)

// A request is a method followed by uvarints; a list starts with its length. The numbers are part of the peer protocol.
const (
	// methodProbe has the caller's process, its next sequence number and the list of those in flight. The response has a ticket.
	methodProbe byte = 200
	// methodRoute has a node. The response lists the relays on the way to it.
	methodRoute byte = 201
	// methodForward has the origin, its credential, the list of remaining nodes, and a request. The response has the target's.
	methodForward byte = 202
	// methodNumbered has a ticket, a sequence number and a request. The response is the request's own, or a failure code.
	methodNumbered byte = 203
	// methodMessage and methodChunk have a frame's ID, the fragment's offset, the frame's size, the length and name of a
	// Raft host, and the fragment.
	methodMessage byte = 204
	methodChunk   byte = 205
)

// A response starts with a code. A node without this package responds with another byte.
const (
	codeOK     byte = 200
	codeUnsent byte = 201
	codeLost   byte = 202
)

func encode(first byte, numbers ...uint64) []byte {
	b := append(make([]byte, 0, 32), first)
	for _, v := range numbers {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

func appendList(b []byte, list []uint64) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, v := range list {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

// reader decodes a message. bad is set if it is malformed.
type reader struct {
	rest []byte
	bad  bool
}

func (r *reader) number() uint64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 {
		r.bad = true
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

// length reads a number that cannot exceed the remaining bytes.
func (r *reader) length() uint64 {
	n := r.number()
	if n > uint64(len(r.rest)) {
		r.bad = true
		return 0
	}
	return n
}

func (r *reader) list() []uint64 {
	list := make([]uint64, r.length())
	for i := range list {
		list[i] = r.number()
	}
	return list
}

func startsWith(message []byte, b byte) bool { return len(message) > 0 && message[0] == b }

// result returns the body of a response to one of this package's methods.
func result(answer []byte, err error) ([]byte, error) {
	switch {
	case err != nil:
		return nil, err
	case startsWith(answer, codeOK):
		return answer[1:], nil
	case startsWith(answer, codeLost):
		return nil, peer.ErrLost
	}
	return nil, peer.ErrUnsent
}

// unsent reports whether an error proves that a request did not run.
func unsent(err error) bool {
	return errors.Is(err, peer.ErrUnsent) || errors.Is(err, peer.ErrTooLarge)
}

// Unwrap returns the caller's request within one that was sent on a direct link, or nil for the relay's own traffic.
func Unwrap(request []byte) []byte {
	switch {
	case startsWith(request, methodNumbered):
		r := reader{rest: request[1:]}
		_, _ = r.number(), r.number()
		return r.rest
	case len(request) > 0 && request[0] >= methodProbe:
		return nil
	}
	return request
}

// Urgent reports whether a request keeps routes or Raft groups alive. A node has few of them in flight.
func Urgent(request []byte) bool {
	if startsWith(request, methodForward) {
		r := reader{rest: request[1:]}
		_, _, _ = r.number(), r.number(), r.list()
		request = r.rest
	}
	return startsWith(request, methodProbe) || startsWith(request, methodRoute) || startsWith(request, methodMessage)
}

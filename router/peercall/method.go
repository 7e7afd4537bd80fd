package peercall

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/invariant"
)

// Mesh carries requests to other nodes. Errors are those of peer.Mesh.
type Mesh interface {
	Call(ctx context.Context, node uint64, request []byte) (response []byte, err error)
}

// Peers is a Mesh that knows the cluster's members.
type Peers interface {
	Mesh
	// Others returns the IDs of the other members.
	Others() []uint64
}

// Target is the part of a node that a method calls. It decides the error of a starting node that has no handler yet.
type Target int

const (
	// Node is the node as a whole. The error is raft.ErrStopped.
	Node Target = iota + 1
	// System is the node's replica of the system shard. The error is raft.ErrNotLeader.
	System
	// Shard is the node's replica of the shard whose ID is the request's first field. The error is raft.ErrNotLeader.
	Shard
)

// Basis says which node's response a caller can rely on.
type Basis int

const (
	// AnyNode is for a response that is valid whether or not the node leads: it describes the node itself, may be stale,
	// or follows a linearizable read. It must not stand in for a leader's response.
	AnyNode Basis = iota + 1
	// Leadership is for a response that only a Raft group's leader can give. The handler must confirm its leadership,
	// with a read barrier or through the log. The simulator calls each such method on a partitioned leader.
	Leadership
)

// Info describes a method apart from its messages.
type Info struct {
	// Number is the first byte of a request.
	Number byte
	// Name names the call. The variants of a call share it.
	Name   string
	Target Target
	Basis  Basis
}

// declared has the binary's methods by number. It changes only while packages are initialized.
var declared [256]Info

// retired are the numbers of methods that only earlier releases have.
var retired = []byte{27, 60, 79}

// firstOfRelay is the first of the numbers that package relay serves itself.
const firstOfRelay = 200

func free(number byte) bool {
	_, taken := Lookup(number)
	return !taken && number < firstOfRelay && !slices.Contains(retired, number)
}

// Lookup returns the method with a number, if a package of this binary has declared one.
func Lookup(number byte) (Info, bool) { return declared[number], declared[number].Name != "" }

// Method is a call between nodes.
type Method[Request, Response any] struct {
	Info

	request  func(*Wire, *Request)
	response func(*Wire, *Response)
}

// Declare returns a method whose messages the two functions describe. Call it only to initialize a package's variable.
func (t Target) Declare[Request, Response any](
	number byte, name string, basis Basis, request func(*Wire, *Request), response func(*Wire, *Response),
) *Method[Request, Response] {
	if !free(number) {
		invariant.Violated("the number %d of the peer call %s is taken or reserved; use a higher one below %d", number, name, firstOfRelay)
	}
	declared[number] = Info{Number: number, Name: name, Target: t, Basis: basis}
	return &Method[Request, Response]{Info: declared[number], request: request, response: response}
}

// Call calls the method once. The error is that of the mesh or of Decode.
func (m *Method[Request, Response]) Call(ctx context.Context, mesh Mesh, node uint64, req Request) (resp Response, _ error) {
	request, err := m.Encode(req)
	if err != nil {
		return resp, err
	}
	response, err := mesh.Call(ctx, node, request)
	if err != nil {
		return resp, err
	}
	return m.Decode(response)
}

// typicalBytes is the capacity with which the encoding of a message starts.
const typicalBytes = 64

// Encode returns the bytes of a request.
func (m *Method[Request, Response]) Encode(req Request) ([]byte, error) {
	return encode(m.Number, &req, m.request)
}

// Decode returns the result or the error in the bytes of a response. The error matches errors.ErrUnsupported if the
// node's release lacks the method.
func (m *Method[Request, Response]) Decode(response []byte) (resp Response, _ error) {
	body, err := open(response)
	if other, ok := errors.AsType[*OtherError](err); ok {
		other.unsupported = strings.HasSuffix(other.text, Unknown(m.Number).Error())
	}
	if err != nil {
		return resp, err
	}
	return decode(body, m.response)
}

// Respond decodes the fields of a request, which follow the method's number, and returns the bytes of handle's result.
// Pass an error to Failed.
func (m *Method[Request, Response]) Respond(
	ctx context.Context, fields []byte, handle func(context.Context, Request) (Response, error),
) ([]byte, error) {
	req, err := decode(fields, m.request)
	if err != nil {
		return nil, err
	}
	resp, err := handle(ctx, req)
	if err != nil {
		return nil, err
	}
	return encode(codeOK, &resp, m.response)
}

func encode[Message any](first byte, m *Message, fields func(*Wire, *Message)) ([]byte, error) {
	w := Wire{buf: append(make([]byte, 0, typicalBytes), first)}
	fields(&w, m)
	return w.buf, w.err
}

// decode ignores trailing bytes, which are the fields of a later version.
func decode[Message any](body []byte, fields func(*Wire, *Message)) (Message, error) {
	var m, zero Message
	w := Wire{buf: body, decoding: true}
	fields(&w, &m)
	if w.err != nil {
		return zero, w.err
	}
	return m, nil
}

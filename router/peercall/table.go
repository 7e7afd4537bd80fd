package peercall

import (
	"context"
	"sync/atomic"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// Table has a node's handlers. Each part of a starting node adds its own once it can serve. The zero value is ready, and
// is safe for concurrent use.
type Table struct {
	handlers [256]atomic.Pointer[Handler]
}

// Handler takes the fields of a request, and returns the result of Method.Respond.
type Handler func(ctx context.Context, fields []byte) (response []byte, err error)

// Serve sets the handler of a method.
func (t *Table) Serve[Request, Response any](m *Method[Request, Response], handle func(context.Context, Request) (Response, error)) {
	t.ServeEncoded(m.Number, func(ctx context.Context, fields []byte) ([]byte, error) { return m.Respond(ctx, fields, handle) })
}

// ServeEncoded sets the handler of the method with a number.
func (t *Table) ServeEncoded(number byte, h Handler) { t.handlers[number].Store(&h) }

// Handle serves one request and returns its response.
func (t *Table) Handle(ctx context.Context, request []byte) []byte {
	if len(request) == 0 {
		return Failed(ErrMalformed)
	}
	h := t.handlers[request[0]].Load()
	if h == nil {
		return Failed(unserved(request[0]))
	}
	response, err := (*h)(ctx, request[1:])
	if err != nil {
		return Failed(err)
	}
	return response
}

// unserved returns the error for a method without a handler.
func unserved(number byte) error {
	switch info, ok := Lookup(number); {
	case !ok:
		return Unknown(number)
	case info.Target == Node:
		return raft.ErrStopped
	default:
		return raft.ErrNotLeader
	}
}

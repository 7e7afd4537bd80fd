// Package peertest helps to test the calls between nodes without a network.
package peertest

import (
	"context"
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/latchkey-db/latchkey/router/peercall"
)

// Mesh is a function as a peercall.Mesh.
type Mesh func(ctx context.Context, node uint64, request []byte) ([]byte, error)

// Call calls the function.
func (m Mesh) Call(ctx context.Context, node uint64, request []byte) ([]byte, error) {
	return m(ctx, node, request)
}

// Server is a part of a node that has handlers.
type Server interface {
	ServePeers(t *peercall.Table)
}

// Handle returns a server's response to a request.
func Handle(ctx context.Context, s Server, request []byte) []byte {
	var table peercall.Table
	s.ServePeers(&table)
	return table.Handle(ctx, request)
}

// Pin checks the bytes of a request and of a response, in both directions. Other releases depend on them, so they must
// never change. The bytes start with the method's number and with the response's code.
func Pin[Request, Response any](t *testing.T, m *peercall.Method[Request, Response], req Request, request string, resp Response, response string) {
	t.Helper()
	same := func(what string, want, got any) {
		t.Helper()
		if d := cmp.Diff(want, got, protocmp.Transform(), cmp.Exporter(func(reflect.Type) bool { return true })); d != "" {
			t.Errorf("%s: %s differs (-want +got):\n%s", m.Name, what, d)
		}
	}
	var table peercall.Table
	table.Serve(m, func(_ context.Context, got Request) (Response, error) {
		same("the decoded request", req, got)
		return resp, nil
	})
	got, err := m.Call(t.Context(), Mesh(func(ctx context.Context, _ uint64, sent []byte) ([]byte, error) {
		same("the encoded request", request, string(sent))
		same("the encoded response", response, string(table.Handle(ctx, []byte(request))))
		return []byte(response), nil
	}), 1, req)
	if err != nil {
		t.Errorf("%s: %v", m.Name, err)
	}
	same("the decoded response", resp, got)
}

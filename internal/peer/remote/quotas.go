package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// methodQuotas carries a message of package tenant. It is sent only in a cluster that has quotas.
const methodQuotas byte = 80

// CallQuotas passes a request to Server.Quotas on another node and returns its response.
func CallQuotas(ctx context.Context, mesh Mesh, node uint64, request []byte) ([]byte, error) {
	r, err := ask(ctx, mesh, node, append([]byte{methodQuotas}, request...))
	return r.rest, err
}

func (s *Server) quotas(ctx context.Context, _ byte, r *reader) ([]byte, error) {
	if s.Quotas == nil {
		return nil, raft.ErrStopped
	}
	response, err := s.Quotas(ctx, r.rest)
	return append([]byte{codeOK}, response...), err
}

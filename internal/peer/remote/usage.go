package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// methodUsage carries a message of package usage.
const methodUsage byte = 121

// CallUsage passes a request to Server.Usage on another node. A release without the method yields errors.ErrUnsupported.
func CallUsage(ctx context.Context, mesh Mesh, node uint64, request []byte) ([]byte, error) {
	r, err := ask(ctx, mesh, node, append([]byte{methodUsage}, request...))
	return r.rest, unsupported(err, methodUsage)
}

func (s *Server) usage(ctx context.Context, _ byte, r *reader) ([]byte, error) {
	if s.Usage == nil {
		return nil, raft.ErrStopped
	}
	response, err := s.Usage(ctx, r.rest)
	return append([]byte{codeOK}, response...), err
}

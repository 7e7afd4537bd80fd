package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// methodProbe asks a node to probe its replicas.
const methodProbe byte = 108

// Probe calls Server.Probe on another node. A release without the method yields errors.ErrUnsupported.
func Probe(ctx context.Context, mesh Mesh, node uint64) ([]byte, error) {
	r, err := ask(ctx, mesh, node, []byte{methodProbe})
	return r.rest, unsupported(err, methodProbe)
}

func (s *Server) probe(ctx context.Context, _ byte, _ *reader) ([]byte, error) {
	if s.Probe == nil {
		return nil, raft.ErrStopped
	}
	response, err := s.Probe(ctx)
	return append([]byte{codeOK}, response...), err
}

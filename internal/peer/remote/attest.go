package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// methodAttest asks a node to prove which cluster token it wants.
const methodAttest byte = 120

// Attest calls Server.Attest on another node.
func Attest(ctx context.Context, mesh Mesh, node uint64, nonce []byte) ([]byte, error) {
	r, err := ask(ctx, mesh, node, appendBytes([]byte{methodAttest}, nonce))
	if err != nil {
		return nil, err
	}
	attestation := r.bytes()
	return attestation, r.done()
}

func (s *Server) attest(_ context.Context, _ byte, r *reader) ([]byte, error) {
	nonce := r.bytes()
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.Attest == nil {
		return nil, raft.ErrStopped
	}
	return appendBytes([]byte{codeOK}, s.Attest(nonce)), nil
}

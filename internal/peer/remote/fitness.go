package remote

import (
	"context"
	"encoding/binary"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// methodFitness is called only under a leader preference, which needs cluster version 15.
const methodFitness byte = 79

// Fitness calls Server.Fitness on another node.
func Fitness(ctx context.Context, mesh Mesh, node uint64) (epoch int64, err error) {
	r, err := ask(ctx, mesh, node, []byte{methodFitness})
	if err != nil {
		return 0, err
	}
	epoch = r.varint()
	return epoch, r.done()
}

func (s *Server) fitness(_ context.Context, _ byte, r *reader) ([]byte, error) {
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.Fitness == nil {
		return nil, raft.ErrStopped
	}
	return binary.AppendVarint([]byte{codeOK}, s.Fitness()), nil
}

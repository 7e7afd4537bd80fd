package remote

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// The methods for routing around a slow disk. Older nodes reject them as unknown.
const (
	methodDisk     byte = 60
	methodTakeOver byte = 61
)

// Disk calls Server.Disk on another node.
func Disk(ctx context.Context, mesh Mesh, node uint64, compare bool) (latency time.Duration, slow bool, err error) {
	r, err := ask(ctx, mesh, node, appendBool([]byte{methodDisk}, compare))
	if err != nil {
		return 0, false, err
	}
	latency, slow = time.Duration(r.varint()), r.bool()
	return latency, slow, r.done()
}

func (s *Server) disk(_ context.Context, _ byte, r *reader) ([]byte, error) {
	compare := r.bool()
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.Disk == nil {
		return nil, raft.ErrStopped
	}
	latency, slow := s.Disk(compare)
	return appendBool(binary.AppendVarint([]byte{codeOK}, int64(latency)), slow), nil
}

// TakeOver calls Server.TakeOver on another node.
func TakeOver(ctx context.Context, mesh Mesh, node, shardID uint64, from raft.Leader) error {
	request := binary.AppendUvarint([]byte{methodTakeOver}, shardID)
	_, err := ask(ctx, mesh, node, binary.AppendUvarint(binary.AppendUvarint(request, from.ReplicaID), from.Term))
	return err
}

func (s *Server) takeOver(_ context.Context, _ byte, r *reader) ([]byte, error) {
	shardID, from := r.uvarint(), raft.Leader{ReplicaID: r.uvarint(), Term: r.uvarint()}
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.TakeOver == nil {
		return nil, raft.ErrStopped
	}
	s.TakeOver(shardID, from)
	return []byte{codeOK}, nil
}

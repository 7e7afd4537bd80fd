package remote

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/latchkey-db/latchkey/internal/placement/leadership"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// The methods for routing around a slow disk. Older nodes reject them as unknown.
const (
	methodDisk     byte = 60
	methodTakeOver byte = 61
)

// Disk calls Server.Disk on another node.
func Disk(ctx context.Context, mesh Mesh, node uint64, compare bool) (leadership.DiskReport, error) {
	r, err := ask(ctx, mesh, node, appendBool([]byte{methodDisk}, compare))
	if err != nil {
		return leadership.DiskReport{}, err
	}
	report := leadership.DiskReport{Latency: time.Duration(r.varint()), Slow: r.bool()}
	return report, r.done()
}

func (s *Server) disk(_ context.Context, _ byte, r *reader) ([]byte, error) {
	compare := r.bool()
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.Disk == nil {
		return nil, raft.ErrStopped
	}
	report := s.Disk(compare)
	return appendBool(binary.AppendVarint([]byte{codeOK}, int64(report.Latency)), report.Slow), nil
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

package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// These methods need cluster version 10. Their messages belong to the packages that send them.
const (
	// methodReport carries a node's report on the shards that it leads.
	methodReport byte = 43
	// methodPlacement carries a request to the placement driver of another node.
	methodPlacement byte = 46
	// methodLockMetrics carries lock holds to a node that sees their ends.
	methodLockMetrics byte = 47
)

// SendReport passes a report to Server.Report on another node.
func SendReport(ctx context.Context, mesh Mesh, node uint64, report []byte) error {
	_, err := ask(ctx, mesh, node, append([]byte{methodReport}, report...))
	return err
}

func (s *Server) report(_ context.Context, _ byte, r *reader) ([]byte, error) {
	if s.Report == nil {
		return nil, raft.ErrStopped
	}
	return []byte{codeOK}, s.Report(r.rest)
}

// CallPlacement passes a request to Server.Placement on another node and returns its response.
func CallPlacement(ctx context.Context, mesh Mesh, node uint64, request []byte) ([]byte, error) {
	r, err := ask(ctx, mesh, node, append([]byte{methodPlacement}, request...))
	return r.rest, err
}

func (s *Server) placement(ctx context.Context, _ byte, r *reader) ([]byte, error) {
	if s.Placement == nil {
		return nil, raft.ErrStopped
	}
	response, err := s.Placement(ctx, r.rest)
	return append([]byte{codeOK}, response...), err
}

// SendLockMetrics passes a batch to Server.LockMetrics on another node.
func SendLockMetrics(ctx context.Context, mesh Mesh, node uint64, batch []byte) error {
	_, err := ask(ctx, mesh, node, append([]byte{methodLockMetrics}, batch...))
	return err
}

func (s *Server) lockMetrics(_ context.Context, _ byte, r *reader) ([]byte, error) {
	if s.LockMetrics == nil {
		return nil, raft.ErrStopped
	}
	return []byte{codeOK}, s.LockMetrics(r.rest)
}

package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// The messages of these methods are opaque here. They belong to the packages that send them.

// SendReport passes a report to Server.Report on another node.
func SendReport(ctx context.Context, mesh Mesh, node uint64, report []byte) error {
	_, err := askOpaque(ctx, mesh, node, methodReport, report)
	return err
}

func (s *Server) report(_ context.Context, r *reader) ([]byte, error) {
	return deliverOpaque(s.Report, r)
}

// SendLockMetrics passes a batch to Server.LockMetrics on another node.
func SendLockMetrics(ctx context.Context, mesh Mesh, node uint64, batch []byte) error {
	_, err := askOpaque(ctx, mesh, node, methodLockMetrics, batch)
	return err
}

func (s *Server) lockMetrics(_ context.Context, r *reader) ([]byte, error) {
	return deliverOpaque(s.LockMetrics, r)
}

// CallPlacement passes a request to Server.Placement on another node and returns its response.
func CallPlacement(ctx context.Context, mesh Mesh, node uint64, request []byte) ([]byte, error) {
	return askOpaque(ctx, mesh, node, methodPlacement, request)
}

func (s *Server) placement(ctx context.Context, r *reader) ([]byte, error) {
	return serveOpaque(ctx, s.Placement, r)
}

// CallQuotas passes a request to Server.Quotas on another node and returns its response.
func CallQuotas(ctx context.Context, mesh Mesh, node uint64, request []byte) ([]byte, error) {
	return askOpaque(ctx, mesh, node, methodQuotas, request)
}

func (s *Server) quotas(ctx context.Context, r *reader) ([]byte, error) {
	return serveOpaque(ctx, s.Quotas, r)
}

// CallUsage passes a request to Server.Usage on another node.
func CallUsage(ctx context.Context, mesh Mesh, node uint64, request []byte) ([]byte, error) {
	return askOpaque(ctx, mesh, node, methodUsage, request)
}

func (s *Server) usage(ctx context.Context, r *reader) ([]byte, error) {
	return serveOpaque(ctx, s.Usage, r)
}

// Expiries calls Server.Expiries on another node.
func Expiries(ctx context.Context, mesh Mesh, node uint64) ([]byte, error) {
	return askOpaque(ctx, mesh, node, methodExpiries, nil)
}

func (s *Server) expiries(context.Context, *reader) ([]byte, error) {
	if s.Expiries == nil {
		return nil, raft.ErrStopped
	}
	response, err := s.Expiries()
	return append([]byte{codeOK}, response...), err
}

// Probe calls Server.Probe on another node.
func Probe(ctx context.Context, mesh Mesh, node uint64) ([]byte, error) {
	return askOpaque(ctx, mesh, node, methodProbe, nil)
}

func (s *Server) probe(ctx context.Context, _ *reader) ([]byte, error) {
	if s.Probe == nil {
		return nil, raft.ErrStopped
	}
	response, err := s.Probe(ctx)
	return append([]byte{codeOK}, response...), err
}

func askOpaque(ctx context.Context, mesh Mesh, node uint64, method byte, request []byte) ([]byte, error) {
	r, err := ask(ctx, mesh, node, append([]byte{method}, request...))
	return r.rest, err
}

// deliverOpaque passes a message without a result to receive, which may be nil.
func deliverOpaque(receive func(message []byte) error, r *reader) ([]byte, error) {
	if receive == nil {
		return nil, raft.ErrStopped
	}
	return []byte{codeOK}, receive(r.rest)
}

// serveOpaque passes a request to serve, which may be nil.
func serveOpaque(ctx context.Context, serve func(context.Context, []byte) ([]byte, error), r *reader) ([]byte, error) {
	if serve == nil {
		return nil, raft.ErrStopped
	}
	response, err := serve(ctx, r.rest)
	return append([]byte{codeOK}, response...), err
}

package command

import (
	"context"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/callstream"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// refusals remembers why a budget or a quota last refused a call. Clients retry such calls, so the command only sees a timeout.
type refusals struct{ latest atomic.Pointer[string] }

// note returns its argument.
func (r *refusals) note(err error) error {
	if hedge.Overloaded(err) {
		r.latest.Store(new(rpctypes.ErrorDesc(err)))
	}
	return err
}

func (r *refusals) unary(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return r.note(invoke(ctx, method, req, reply, cc, opts...))
}

func (r *refusals) stream(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s, err := open(ctx, desc, cc, method, opts...)
	if err != nil {
		return nil, err
	}
	return notingStream{s, r}, nil
}

type notingStream struct {
	grpc.ClientStream

	refusals *refusals
}

// RecvMsg notes the refusal of the stream, or of a call on a lock stream.
func (s notingStream) RecvMsg(m any) error {
	if err := s.ClientStream.RecvMsg(m); err != nil {
		return s.refusals.note(err)
	}
	batch, _ := m.(*latchkeyv1.ResultBatch)
	for _, result := range batch.GetResults() {
		if failure := result.GetError(); failure != nil {
			_ = s.refusals.note(callstream.DecodeError(failure))
		}
	}
	return nil
}

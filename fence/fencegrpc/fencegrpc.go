// Package fencegrpc rejects gRPC calls that carry a stale fencing token.
package fencegrpc

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/fence"
)

// Key is the metadata key that carries the token in decimal.
const Key = "fencing-token"

// WithToken returns a context that adds the token to outgoing calls.
func WithToken(ctx context.Context, t fence.Token) context.Context {
	return metadata.AppendToOutgoingContext(ctx, Key, t.String())
}

// Resource returns the name of the resource that a call accesses, or "" to skip the check.
type Resource func(method string, request any) string

// UnaryServerInterceptor runs each call inside Guard.Enter. It returns InvalidArgument if the token is
// missing or malformed, and FailedPrecondition if it is stale. A caller with a stale token has lost
// the lock and should not retry.
func UnaryServerInterceptor(g *fence.Guard, resource Resource) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		name := resource(info.FullMethod, request)
		if name == "" {
			return next(ctx, request)
		}
		t, err := token(ctx)
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
		leave, err := g.Enter(ctx, name, t)
		switch {
		case errors.Is(err, fence.ErrStale):
			return nil, status.Error(codes.FailedPrecondition, err.Error())
		case err != nil:
			// err is the context's cause, which may have no gRPC code.
			return nil, status.Error(status.FromContextError(ctx.Err()).Code(), err.Error())
		}
		defer leave()
		return next(ctx, request)
	}
}

var errMissing = errors.New("fence: the call's metadata has no " + Key)

// token returns the one that a call carries.
func token(ctx context.Context) (fence.Token, error) {
	switch values := metadata.ValueFromIncomingContext(ctx, Key); len(values) {
	case 0:
		return 0, errMissing
	case 1:
		return fence.ParseToken(values[0])
	default:
		return 0, fence.ErrInvalid
	}
}

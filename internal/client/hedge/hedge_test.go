package hedge

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestDoSkipsFrozenAndUnavailableNodes(t *testing.T) {
	for _, want := range []error{nil, rpctypes.ErrPermissionDenied} {
		synctest.Test(t, func(t *testing.T) {
			var attempts atomic.Int32
			got, err := Do(t.Context(), new(Pacer), func(ctx context.Context) (int32, error) {
				switch n := attempts.Add(1); n {
				case 1:
					<-ctx.Done()
					return n, ctx.Err()
				case 2:
					return n, rpctypes.ErrNoLeader
				default:
					return n, want
				}
			})
			if got != 3 || !errors.Is(err, want) {
				t.Errorf("got attempt %d, %v; want 3, %v", got, err, want)
			}
		})
	}
}

func TestAttemptsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var inFlight atomic.Int32
		go Do(t.Context(), new(Pacer), func(ctx context.Context) (int, error) {
			inFlight.Add(1)
			defer inFlight.Add(-1)
			<-ctx.Done()
			return 0, ctx.Err()
		})
		synctest.Sleep(10 * time.Minute)
		if n := inFlight.Load(); n != maxInFlight {
			t.Errorf("%d attempts in flight, want %d", n, maxInFlight)
		}
	})
}

func TestTransient(t *testing.T) {
	for err, want := range map[error]bool{
		nil:                         false,
		context.Canceled:            false,
		rpctypes.ErrNoSpace:         false,
		rpctypes.ErrGRPCNoSpace:     false,
		rpctypes.ErrTooManyRequests: true,
		ErrRetry:                    true,
		status.Error(codes.Unknown, "etcdserver: too many requests"):                                  true,
		status.Error(codes.ResourceExhausted, "latchkey: too many requests are waiting"):              true,
		status.Error(codes.ResourceExhausted, "latchkey: the client has too many holds"):              false,
		status.Error(codes.Internal, "latchkey: internal error"):                                      false,
		status.Error(codes.Internal, "stream terminated by RST_STREAM with error code: NO_ERROR"):     true,
		status.Error(codes.Unknown, "unexpected HTTP status code received from server: 500"):          true,
		status.Error(codes.PermissionDenied, "unexpected HTTP status code received from server: 403"): false,
	} {
		if got := Transient(err); got != want {
			t.Errorf("Transient(%v) = %t, want %t", err, got, want)
		}
	}
}

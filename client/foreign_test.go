package client

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A proxy without a route fails the first call of each method, in each step.
func TestProxyErrorsAreRetried(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 1)
	const notFound = "unexpected HTTP status code received from server: 404 (Not Found)"
	for name, text := range map[string]string{"404": notFound, "namespace": notFound, "gRPC status": ""} {
		t.Run(name, func(t *testing.T) {
			var failed atomic.Pointer[sync.Map]
			proxy := func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				if methods := failed.Load(); methods != nil {
					if _, again := methods.LoadOrStore(method, true); !again {
						return status.Error(codes.Unimplemented, text)
					}
				}
				return invoke(ctx, method, req, resp, cc, opts...)
			}
			etcd := dial(t, clientv3.Config{DialOptions: []grpc.DialOption{withoutLockStream(nil), grpc.WithChainUnaryInterceptor(proxy)}}, nodes...)
			if name == "namespace" {
				etcd.KV, etcd.Lease = namespace.NewKV(etcd.KV, "app/"), namespace.NewLease(etcd.Lease, "app/")
			}
			c := New(etcd.Client)
			open(t, c, longTTL, name)
			failed.Store(new(sync.Map))
			s := open(t, c, longTTL, name)
			g, err := s.Acquire(t.Context(), name)
			check(t, err)
			failed.Store(new(sync.Map))
			check(t, g.Release(t.Context()))
			check(t, s.Close(t.Context()))
			if c.plain.Load() {
				t.Error("the client has stopped using the lock service")
			}
		})
	}
}

package client

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

func TestAcquireOverQuota(t *testing.T) {
	t.Parallel()
	var refusals atomic.Int64
	etcd := dial(t, onAcquire(func(_ context.Context, _ *latchkeyv1.AcquireRequest, send func() error) error {
		err := send()
		if err != nil {
			refusals.Add(1)
		}
		return err
	}), startCluster(t, 1)...)
	s, quotas := open(t, New(etcd.Client), longTTL, ""), latchkeyv1.NewQuotasClient(etcd.ActiveConnection())
	for _, r := range []*latchkeyv1.SetQuotaRequest{
		{Prefix: []byte("rate"), MaxWritesPerSecond: new(int64(1))}, {Prefix: []byte("full"), MaxBytes: new(int64(1))},
	} {
		_, err := quotas.SetQuota(t.Context(), r)
		check(t, err)
	}
	for name := "rate"; refusals.Load() == 0; name += "x" {
		_, err := s.Acquire(t.Context(), name)
		check(t, err)
	}
	if n := refusals.Load(); n > 4 {
		t.Errorf("an acquire was refused %d times", n)
	}
	if _, err := s.Acquire(t.Context(), "full"); err == nil || !strings.Contains(err.Error(), "raise the quota") {
		t.Errorf("got %v, want the quota's error", err)
	}
}

// Timers pace the attempts, so a slow machine only lowers their number.
func TestRenewalAttemptsAreBounded(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int64
	overload := func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if _, ok := req.(*latchkeyv1.RenewSessionRequest); !ok {
			return invoke(ctx, method, req, resp, cc, opts...)
		}
		if attempts.Add(1)%2 == 0 {
			return rpctypes.ErrGRPCRequestTooManyRequests
		}
		<-ctx.Done()
		return ctx.Err()
	}
	etcd := dial(t, clientv3.Config{DialOptions: []grpc.DialOption{withoutLockStream(nil), grpc.WithChainUnaryInterceptor(overload)}}, startCluster(t, 1)...)
	<-open(t, New(etcd.Client), 2*time.Second, "").life.Done()
	if n := attempts.Load(); n > 50 {
		t.Errorf("%d attempts within one TTL", n)
	}
}

package client

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// The session expires before the grant arrives, and the program opens another without closing it.
func TestRetryFailsUntilItsOwnMinimumIsLifted(t *testing.T) {
	t.Parallel()
	var failing atomic.Bool
	failCleanup := func(ctx context.Context, method string, req, resp any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if failing.Load() && strings.HasSuffix(method, "/CloseSession") {
			return io.EOF
		}
		return invoke(ctx, method, req, resp, cc, opts...)
	}
	etcd := dial(t, clientv3.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(failCleanup)}}, startKeeping(t))
	c, ctx := New(etcd.Client), minuteContext(t)
	first := open(t, c, longTTL, "")
	etcd.received.Store(new(func(_ context.Context, _ string, batch *latchkeyv1.ResultBatch) {
		for _, result := range batch.GetResults() {
			if result.GetAcquire().GetAcquired() {
				first.life.end(ErrExpired)
			}
		}
	}))
	failing.Store(true)
	_, err := first.TryAcquire(ctx, "a", HoldAtLeast(time.Hour))
	wantError(t, err, ErrExpired)

	second := open(t, c, longTTL, "")
	_, err = second.TryAcquire(ctx, "a", HoldAtLeast(time.Hour))
	wantError(t, err, io.EOF)
	failing.Store(false)
	_, err = second.TryAcquire(ctx, "a", HoldAtLeast(time.Hour))
	check(t, err)
	if pending := c.lifts.count.Load(); pending != 0 {
		t.Errorf("%d lifts are pending", pending)
	}
}

func TestPendingLiftsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		for range maxLifts {
			f.c.lifts.add(&lift{s: f.Session})
		}
		_, err := f.Acquire(t.Context(), "a", HoldAtLeast(time.Second))
		wantError(t, err, ErrUnavailable)
		f.hold(t, "a")
	})
}

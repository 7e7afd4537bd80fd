package client

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// Detecting a silent stream takes most of the time within which a holder must notice a force-release.
func TestHolderReadsAtOnceWhenItsStreamFails(t *testing.T) {
	t.Parallel()
	var refuse atomic.Bool
	silentWatches := grpc.WithChainStreamInterceptor(func(
		ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		if method == pb.Watch_Watch_FullMethodName {
			<-ctx.Done()
		}
		return open(ctx, d, cc, method, opts...)
	})
	etcd := dial(t, clientv3.Config{DialOptions: []grpc.DialOption{withoutLockStream(&refuse), silentWatches}}, startCluster(t, 1)...)
	c := New(etcd.Client)
	g, err := open(t, c, longTTL, "").Acquire(t.Context(), "a")
	check(t, err)
	etcd.awaitWaiting(t, 1, "")

	c.pollers.Add(1 << 20) // no poll becomes due during the test
	refuse.Store(true)
	etcd.received.Store(new(func(ctx context.Context, _ string, _ *latchkeyv1.ResultBatch) { <-ctx.Done() }))
	_, err = etcd.Delete(t.Context(), g.Key())
	check(t, err)
	eventually(t, "ErrTaken", func() bool { return errors.Is(g.Lost(), ErrTaken) })
}

package command

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/client"
)

func TestBusyLockKeepsItsStatusIfTheHoldersAreUnreadable(t *testing.T) {
	deny := func(context.Context, string, any, any, *grpc.ClientConn, grpc.UnaryInvoker, ...grpc.CallOption) error {
		return rpctypes.ErrGRPCPermissionDenied
	}
	etcd, err := clientv3.New(clientv3.Config{
		Endpoints:   []string{"unix://" + t.TempDir() + "/unused"},
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(deny)},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer etcd.Close()
	f := &lockFlags{commandTimeout: time.Minute, name: "a"}
	for _, busy := range []error{client.ErrNotAcquired, errStillBusy} {
		code, err := f.acquireFailure(t.Context(), client.New(etcd), busy)
		if code != exitNotAcquired || !errors.Is(err, busy) || err.Error() != busy.Error() {
			t.Errorf("got %d, %v; want %d, %v", code, err, exitNotAcquired, busy)
		}
	}
}

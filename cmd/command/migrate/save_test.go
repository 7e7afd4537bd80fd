package migrate

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/latchkeytest"
)

// delaySnapshots makes each snapshot call wait for a hook.
func delaySnapshots(wait func(context.Context)) grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
		open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		if method == pb.Maintenance_Snapshot_FullMethodName {
			wait(ctx)
		}
		return open(ctx, desc, conn, method, opts...)
	})
}

func TestSlowSnapshotOfALiveMemberSucceeds(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	f.m.Timeout = 3 * time.Second
	var checks atomic.Int32
	longEnough := make(chan struct{})
	f.intercept(func(request any) error {
		// One request belongs to the connection, and five take the timeout.
		if _, ok := request.(*pb.StatusRequest); ok && checks.Add(1) == 8 {
			close(longEnough)
		}
		return nil
	}, delaySnapshots(func(ctx context.Context) {
		select {
		case <-longEnough:
		case <-ctx.Done():
		}
	}))
	f.must(nil, f.run(t.Context(), f.Stop))
}

func TestSnapshotOfASilentMemberFails(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	f.m.Timeout = 3 * time.Second
	var silent atomic.Bool
	f.intercept(func(any) error {
		if silent.Load() {
			return errors.New("lost")
		}
		return nil
	}, delaySnapshots(func(ctx context.Context) {
		silent.Store(true)
		<-ctx.Done()
	}))
	if err := f.run(t.Context(), f.Stop); err == nil || !strings.Contains(err.Error(), f.Endpoint+" has not responded") {
		t.Errorf("got %v", err)
	}
}

func TestChecksDoNotScanTheKeys(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t, "--initial-splits=a"))
	f.hold("", 600)
	var reads, scans atomic.Int32
	f.intercept(func(request any) error {
		if r, ok := request.(*pb.RangeRequest); ok && len(r.RangeEnd) > 0 {
			scans.Add(1)
		} else if ok {
			reads.Add(1)
		}
		return nil
	})
	f.m.Probe = func(context.Context, string) Port {
		if reads.Load()+scans.Load() < 10 {
			return Open
		}
		return Closed
	}
	if f.must(nil, f.run(t.Context(), func() {})); scans.Load() > 2 {
		t.Errorf("%d scans of an unchanged cluster", scans.Load())
	}
}

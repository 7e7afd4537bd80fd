package command

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// largeStore takes the given times to list its locks and to count its keys.
type largeStore struct {
	latchkeyv1.LocksClient
	pb.KVClient

	list, count time.Duration
	refusal     error
}

func (s largeStore) List(ctx context.Context, _ *latchkeyv1.ListRequest, _ ...grpc.CallOption) (*latchkeyv1.ListResponse, error) {
	if !timing.Sleep(ctx, s.list) {
		return nil, ctx.Err()
	}
	return new(latchkeyv1.ListResponse), s.refusal
}

func (s largeStore) Range(ctx context.Context, _ *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	timing.Sleep(ctx, s.count)
	return new(pb.RangeResponse), ctx.Err()
}

func TestListingLocksOutlastsTheTimeoutOnAWorkingCluster(t *testing.T) {
	const timeout = 5 * time.Second
	for name, tc := range map[string]struct {
		store largeStore
		took  time.Duration
		want  error
	}{
		"large":      {largeStore{list: time.Minute}, time.Minute, nil},
		"dead":       {largeStore{list: time.Hour, count: time.Hour}, timeout, errNoAnswer},
		"overloaded": {largeStore{refusal: rpctypes.ErrGRPCRequestTooManyRequests}, timeout, errNoAnswer},
	} {
		synctest.Test(t, func(t *testing.T) {
			var shown strings.Builder
			in := &inspector{commandTimeout: timeout, locks: tc.store, kv: tc.store, notes: &shown}
			began := time.Now()
			_, err := in.page(t.Context(), new(latchkeyv1.ListRequest))
			if took := time.Since(began); !errors.Is(err, tc.want) || took != tc.took || !strings.Contains(shown.String(), "2s: searching") {
				t.Errorf("%s: %v after %v, with the progress %q", name, err, took, shown.String())
			}
		})
	}
}

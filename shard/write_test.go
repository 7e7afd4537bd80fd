package shard

import (
	"errors"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

func TestThrottleRefusesSingleAndGroupedWrites(t *testing.T) {
	put, err := NewCommand(nil, KindPut, &pb.PutRequest{Key: []byte("k")})
	if err != nil {
		t.Fatal(err)
	}
	for name, mode := range map[string]WaitMode{"single": MayWait, "grouped": NoWait} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newDataCluster(t, 1)
				defer c.close()
				nd, _ := c.leader(0)
				nd.data.Throttle(1)
				for _, want := range []error{nil, ErrFrozen} {
					if err := nd.data.Write(t.Context(), []Command{put}, mode)[0].Err; !errors.Is(err, want) {
						t.Errorf("got %v, want %v", err, want)
					}
				}
			})
		})
	}
}

// Otherwise the second attempt of a single write could never pass a tight throttle.
func TestDeclinedWriteIsNotThrottledOrSampled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		nd.data.Throttle(1)
		nd.data.Tap(func(proto.Message) { t.Error("the declined write was sampled") })
		revoke, err := NewCommand(nil, KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: 7})
		if err != nil {
			t.Fatal(err)
		}
		if err := nd.data.Write(t.Context(), []Command{revoke}, NoWait)[0].Err; !errors.Is(err, raft.ErrWouldWait) {
			t.Errorf("the first attempt: %v", err)
		}
		nd.data.Tap(nil)
		if err := nd.data.Write(t.Context(), []Command{revoke}, MayWait)[0].Err; !errors.Is(err, lease.ErrNotFound) {
			t.Errorf("the second attempt: %v", err)
		}
	})
}

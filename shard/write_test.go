package shard

import (
	"errors"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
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

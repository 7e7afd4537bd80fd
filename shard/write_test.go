package shard

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
)

func TestThrottleRefusesSingleAndGroupedWrites(t *testing.T) {
	put := &pb.PutRequest{Key: []byte("k")}
	payload, _ := raft.EncodeRequest(put)
	for name, write := range map[string]func(context.Context, *Data) error{
		"single": func(ctx context.Context, d *Data) error {
			_, err := d.Write(ctx, nil, KindPut, put)
			return err
		},
		"grouped": func(ctx context.Context, d *Data) error {
			return d.WriteBatch(ctx, []Sent{{Kind: KindPut, Request: payload}}, []proto.Message{put})[0].Err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newDataCluster(t, 1)
				defer c.close()
				nd, _ := c.leader(0)
				nd.data.Throttle(1)
				for _, want := range []error{nil, ErrFrozen} {
					if err := write(t.Context(), nd.data); !errors.Is(err, want) {
						t.Errorf("got %v, want %v", err, want)
					}
				}
			})
		})
	}
}

package dev

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	readyTimeout  = time.Minute
	probeTimeout  = 5 * time.Second
	probeInterval = 100 * time.Millisecond
)

// awaitReady waits until a node serves with all features, or ctx ends. It returns the shards, unless the
// user has enabled authentication in a kept cluster. The node's rejection is then its only sign of life.
func awaitReady(ctx context.Context, endpoint string) ([]*latchkeyv1.Shard, error) {
	for {
		shards, err := probe(ctx, endpoint)
		if err == nil || errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
			return shards, nil
		}
		if !timing.Sleep(ctx, probeInterval) {
			return nil, err
		}
	}
}

// probe uses a new connection each time, to avoid gRPC's reconnection backoff.
func probe(ctx context.Context, endpoint string) ([]*latchkeyv1.Shard, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := grpc.NewClient("passthrough:///"+endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	// A linearizable read of all keys needs a leader of every shard.
	all := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true}
	if _, err := pb.NewKVClient(conn).Range(ctx, all); err != nil {
		return nil, err
	}
	status, err := latchkeyv1.NewUpgradesClient(conn).GetUpgrade(ctx, new(latchkeyv1.GetUpgradeRequest))
	if err != nil {
		return nil, err
	}
	for _, m := range status.GetMembers() {
		if m.GetSupported() > status.GetClusterVersion() {
			return nil, fmt.Errorf("the cluster version is still %d", status.GetClusterVersion())
		}
	}
	list, err := latchkeyv1.NewPlacementClient(conn).ListShards(ctx, new(latchkeyv1.ListShardsRequest))
	return list.GetShards(), err
}

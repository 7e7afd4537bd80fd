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

// awaitReady waits until every node serves with all features. If one does not, it returns that node.
func awaitReady(ctx context.Context, nodes []*node) (*node, error) {
	deadline := time.Now().Add(readyTimeout)
	for _, n := range nodes {
		for {
			err := probe(ctx, n.endpoint)
			// If the user has enabled authentication in a kept cluster, a rejection is the only sign of life.
			if err == nil || errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
				break
			}
			if time.Now().After(deadline) || !timing.Sleep(ctx, probeInterval) {
				return n, err
			}
		}
	}
	return nil, nil
}

// probe uses a new connection each time, to avoid gRPC's reconnection backoff.
func probe(ctx context.Context, endpoint string) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := grpc.NewClient("passthrough:///"+endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	// A linearizable read of all keys needs a leader of every shard.
	all := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true}
	if _, err := pb.NewKVClient(conn).Range(ctx, all); err != nil {
		return err
	}
	status, err := latchkeyv1.NewUpgradesClient(conn).GetUpgrade(ctx, new(latchkeyv1.GetUpgradeRequest))
	if err != nil {
		return err
	}
	for _, m := range status.GetMembers() {
		if m.GetSupported() > status.GetClusterVersion() {
			return fmt.Errorf("the cluster version is still %d", status.GetClusterVersion())
		}
	}
	return nil
}

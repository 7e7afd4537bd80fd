package client

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/internal/client/addresses"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/internal/format/clusterid"
)

// TrustCluster declares that the program has asked the endpoints itself, and that all have named the cluster with this ID.
// The client then skips its own check before the first session of that cluster. It still uses no other cluster.
func (c *Client) TrustCluster(id uint64) { c.conns.cluster.Surveyed(clusterid.Format(id)) }

// etcdNetwork surveys the endpoints of the program's own etcd client, whose dialer chooses their addresses.
type etcdNetwork struct {
	*clientv3.Client
}

// Resolve implements onecluster.Network.
func (etcdNetwork) Resolve(context.Context, string) ([]string, error) { return []string{""}, nil }

// Ask implements onecluster.Network.
func (n etcdNetwork) Ask(ctx context.Context, endpoint, _ string) (string, error) {
	conn, err := n.Dial(endpoint)
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	return askCluster(ctx, conn)
}

// addressNetwork surveys each address of the endpoints of Dial, without a login.
type addressNetwork struct {
	*clientv3.Client

	config Config
}

// Resolve implements onecluster.Network.
func (addressNetwork) Resolve(ctx context.Context, endpoint string) ([]string, error) {
	return addresses.Of(ctx, endpoint)
}

// Ask implements onecluster.Network.
func (n addressNetwork) Ask(ctx context.Context, endpoint, address string) (string, error) {
	etcd, err := clientv3.New(clientv3.Config{
		Endpoints: []string{endpoint}, TLS: n.config.TLS, Logger: n.GetLogger(), DialOptions: []grpc.DialOption{addresses.Only(address)},
	})
	if err != nil {
		return "", err
	}
	defer func() { _ = etcd.Close() }()
	return askCluster(ctx, etcd.ActiveConnection())
}

// askCluster returns the cluster that a server names, or "". A health check needs neither a user nor a quorum.
func askCluster(ctx context.Context, conn *grpc.ClientConn, opts ...grpc.CallOption) (string, error) {
	var header metadata.MD
	_, err := grpc_health_v1.NewHealthClient(conn).Check(forAnyCluster(ctx), new(grpc_health_v1.HealthCheckRequest), append(opts, grpc.Header(&header))...)
	if id := clusterOf(header); id != "" || !hedge.Transient(err) && ctx.Err() == nil {
		return id, nil
	}
	return "", err
}

// forAnyCluster returns a context for a request that every cluster may serve, and whose response names the cluster.
func forAnyCluster(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, clusterid.Key, clusterid.Any)
}

// clusterOf returns the cluster that a response has named, or "".
func clusterOf(header metadata.MD) string {
	if ids := header[clusterid.Key]; len(ids) > 0 {
		return ids[0]
	}
	return ""
}

//go:build integration

package cluster

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
)

// Each node in turn is paused while auth is enabled elsewhere, and finds anonymous requests in its socket when it
// resumes. One of the four nodes has no replica of the data shard.
func TestPausedNodeAdmitsNobodyAfterAuthEnable(t *testing.T) {
	t.Parallel()
	c := layNodes(t, 1, nil, faults.Options{Nodes: 4, Args: []string{"--replication-factor", "3", "--bcrypt-cost", "4"}})
	c.must(c.Start(c.bound()))
	c.awaitFactor(3)
	_, err := c.clients[0].UserAdd(c.bound(), "root", "secret")
	c.must(err)
	_, err = c.clients[0].UserGrantRole(c.bound(), "root", "root")
	c.must(err)
	lease, err := c.clients[0].Grant(c.bound(), 3600)
	c.must(err)

	for i, paused := range c.Nodes {
		other := (i + 1) % len(c.Nodes)
		// A linearizable read shows that the node knows of the last round's AuthDisable.
		c.until("an anonymous read", func(ctx context.Context) error {
			_, err := c.clients[i].Get(ctx, "k")
			return err
		})
		keepAlive, err := pb.NewLeaseClient(c.clients[i].ActiveConnection()).LeaseKeepAlive(c.bound())
		c.must(err)
		watch, err := pb.NewWatchClient(c.clients[i].ActiveConnection()).Watch(c.bound())
		c.must(err)

		c.must(paused.Freeze())
		root := c.enableAuth(other)
		var put *clientv3.PutResponse
		c.until("a put", func(ctx context.Context) (err error) {
			put, err = root.Put(ctx, "k", "secret")
			return err
		})
		c.must(keepAlive.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease.ID)}))
		create := &pb.WatchCreateRequest{Key: []byte("k"), StartRevision: put.Header.Revision}
		c.must(watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
		c.must(paused.Thaw())

		if resp, err := keepAlive.Recv(); err == nil {
			t.Errorf("%s renewed anonymously: %v", paused.Name, resp)
		}
		resp, err := watch.Recv()
		if err == nil && !resp.Canceled {
			resp, err = watch.Recv() // created without a leader's response, so the stream must end instead
		}
		if err != nil && !unavailable(err) || err == nil && !resp.Canceled {
			t.Errorf("%s served an anonymous watch: %v, %v", paused.Name, resp, err)
		}
		c.until("disable auth", func(ctx context.Context) error {
			_, err := root.AuthDisable(ctx)
			return err
		})
	}
}

// enableAuth enables auth through a node, and returns root's client of that node.
func (c *cluster) enableAuth(node int) (root *clientv3.Client) {
	c.t.Helper()
	c.until("enable auth", func(ctx context.Context) error {
		_, err := c.clients[node].AuthEnable(ctx)
		if errors.Is(err, rpctypes.ErrUserEmpty) {
			return nil // an earlier attempt was applied
		}
		return err
	})
	c.until("log in", func(context.Context) (err error) {
		root, err = clientv3.New(clientv3.Config{
			Endpoints: []string{c.Nodes[node].Client}, Username: "root", Password: "secret", DialTimeout: promptly,
			Logger: etcdlog.New(slog.New(slog.DiscardHandler)),
		})
		return err
	})
	c.t.Cleanup(func() { _ = root.Close() })
	return root
}

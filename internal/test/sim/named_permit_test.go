package sim

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// These tests are about watches at a node that applies the data shards' entries, but not the system shard's.

// watchedRanges are a range of shard B, and one that spans shards.
var watchedRanges = map[string]*pb.WatchCreateRequest{
	"one shard":      {Key: []byte("b/"), RangeEnd: []byte("b0")},
	"several shards": {Key: []byte("a/"), RangeEnd: []byte("z")},
}

// laggingWatch is a watch of the user u at the node stale.
type laggingWatch struct {
	c            *cluster
	fresh, stale *process
	stream       pb.Watch_WatchClient
}

// laggingWatches runs a test for each way to a shard and each watched range.
func laggingWatches(t *testing.T, fn func(w *laggingWatch)) {
	t.Helper()
	for name, request := range watchedRanges {
		t.Run(name, func(t *testing.T) {
			laggingNodes(t, func(c *cluster, fresh, stale *process) {
				fresh.enableUsers(c.tb)
				fresh.change(c.tb, &pb.InternalRaftRequest{AuthRoleGrantPermission: &pb.AuthRoleGrantPermissionRequest{
					Name: "r", Perm: &authpb.Permission{PermType: authpb.Permission_READ, Key: []byte("a"), RangeEnd: []byte("zz")},
				}})
				if _, err := stale.router.ConfirmUsers(c.tb.Context()); err != nil {
					c.tb.Fatal(err)
				}
				conn, stop := stale.serveAPI()
				defer stop()
				ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(c.tb.Context(), "token", "u"), time.Minute)
				defer cancel()
				fn(&laggingWatch{c: c, fresh: fresh, stale: stale, stream: c.openWatch(ctx, conn, request)})
			})
		})
	}
}

func (c *cluster) openWatch(ctx context.Context, conn *grpc.ClientConn, r *pb.WatchCreateRequest) pb.Watch_WatchClient {
	c.tb.Helper()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err == nil {
		err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}})
	}
	if err != nil {
		c.tb.Fatal(err)
	}
	if resp, err := stream.Recv(); err != nil || resp.GetCanceled() {
		c.tb.Fatalf("create a watch: %v, %v", resp, err)
	}
	return stream
}

// nextAfter makes a change and writes b/k while the node lags. It returns the watch's next response.
func (w *laggingWatch) nextAfter(change *pb.InternalRaftRequest) (*pb.WatchResponse, error) {
	tb := w.c.tb
	learn := w.c.forget(w.stale.node.id)
	learn()
	w.fresh.change(tb, change)
	must(tb, w.fresh.putting(w.fresh.as(tb, "root"), "b/k", "later"))
	time.Sleep(w.stale.node.c.options.timeout() + time.Second) // the node's first attempt to catch up fails
	w.c.net.setDecide(nil)
	return w.stream.Recv()
}

func TestLaggingNodeDeliversNothingAfterARevocation(t *testing.T) {
	laggingWatches(t, func(w *laggingWatch) {
		resp, err := w.nextAfter(&pb.InternalRaftRequest{AuthUserRevokeRole: &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "r"}})
		if status.Code(err) != codes.Unavailable {
			w.c.tb.Errorf("after the revocation: %v, %v", resp, err)
		}
	})
}

func TestLaggingNodeLosesNoEventToAnUnrelatedChange(t *testing.T) {
	laggingWatches(t, func(w *laggingWatch) {
		resp, err := w.nextAfter(&pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "unrelated"}})
		if events := resp.GetEvents(); len(events) != 1 || string(events[0].GetKv().GetValue()) != "later" {
			w.c.tb.Errorf("after the change: %v, %v", resp, err)
		}
	})
}

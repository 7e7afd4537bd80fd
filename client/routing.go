package client

import (
	"context"
	"reflect"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/hedge"
	"github.com/latchkey-db/latchkey/internal/leaderhint"
)

// NewRouting is like New, but the client sends each request directly to the leader of its shard. It learns
// the leaders from responses, and connects to their advertised client URLs with the credentials of etcd.
// If a leader is unknown or unreachable, it uses the endpoints of etcd. Closing etcd closes all connections.
//
// Routing has no effect on etcd servers or in a clientv3 namespace.
func NewRouting(etcd *clientv3.Client) *Client {
	c := New(etcd)
	c.routes = &routes{members: newMembers(etcd)}
	return c
}

// routes is the state of a routing client.
type routes struct {
	leaders leaders
	members *members
}

// unwrappedWatcher is the type of clientv3's own Watcher.
var unwrappedWatcher = reflect.TypeOf(clientv3.NewWatchFromWatchClient(nil, nil))

func (c *Client) routing() bool { return c.routes != nil && !c.plain.Load() }

// lockService returns the lock service for all attempts of one request. A request for a session passes
// the session's cached leader.
func (c *Client) lockService(leaseLeader *atomic.Uint64) latchkeyv1.LocksClient {
	if !c.routing() {
		return c.locks
	}
	return latchkeyv1.NewLocksClient(&request{ClientConnInterface: c.etcd.ActiveConnection(), routes: c.routes, leaseLeader: leaseLeader})
}

// kv returns the KV API for all attempts of one request. A wrapper is never bypassed.
func (c *Client) kv() clientv3.KV {
	if !c.routing() || reflect.TypeOf(c.etcd.KV) != unwrappedKV {
		return c.etcd.KV
	}
	return clientv3.NewKVFromKVClient(pb.NewKVClient(&request{ClientConnInterface: c.etcd.ActiveConnection(), routes: c.routes}), c.etcd)
}

// watcher returns the watch API for a key. A wrapper is never bypassed.
func (c *Client) watcher(key string) clientv3.Watcher {
	if c.routing() && reflect.TypeOf(c.etcd.Watcher) == unwrappedWatcher {
		if l := c.routes.members.usable(c.routes.leaders.of(key)); l != nil {
			return l.watcher
		}
	}
	return c.etcd.Watcher
}

// request is the connection for all attempts of one request. Only the first attempt goes to the cached
// leader. It never retries by itself, because callers must see every attempt whose outcome is unknown.
type request struct {
	// ClientConnInterface is the client's own connection, which rotates among its endpoints.
	grpc.ClientConnInterface

	routes *routes
	// leaseLeader caches the leader for a request whose subject is a lease.
	leaseLeader *atomic.Uint64
	started     atomic.Bool
	// awaited is the member that has not yet responded to the first attempt, or 0.
	awaited atomic.Uint64
}

// Invoke sends one attempt and learns from its response.
func (r *request) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	key, lease := leaderhint.Subject(req)
	var leader uint64
	if lease != 0 {
		leader = r.leaseLeader.Load()
	} else {
		leader = r.routes.leaders.of(key)
	}
	var trailer metadata.MD
	conn, opts := r.ClientConnInterface, append(slices.Clip(opts), grpc.Trailer(&trailer))
	var direct *link
	if !r.started.Swap(true) {
		direct = r.routes.members.usable(leader)
	}
	if direct != nil {
		conn, opts = direct.conn, append(opts, grpc.WaitForReady(false))
		r.awaited.Store(leader)
	}
	err := conn.Invoke(leaderhint.Ask(ctx), method, req, resp, opts...)
	if direct != nil {
		r.awaited.Store(0)
		err = r.directError(ctx, leader, direct, err)
	}
	if err != nil {
		return err
	}
	// A leader that is merely overloaded responds before a detour does, and stays in use.
	if overtaken := r.awaited.Swap(0); overtaken != 0 {
		r.routes.members.suspect(overtaken)
	}
	// Without a hint, the node that responded leads. If that was a direct attempt, the cache is right.
	// Otherwise it is unknown which node that was, and the cached leader may be another.
	switch hint := leaderhint.Parse(trailer); {
	case hint.Leader == 0 && (direct != nil || leader == 0):
	case lease != 0:
		r.leaseLeader.Store(hint.Leader)
	default:
		r.routes.leaders.learn(key, hint)
	}
	return nil
}

// directError suspects a member whose attempt failed for a reason other than the request itself, and returns
// the error for the caller.
func (r *request) directError(ctx context.Context, leader uint64, l *link, err error) error {
	if err != nil && ctx.Err() == nil && l.conn.GetState() == connectivity.Shutdown {
		// gRPC reports a closed connection as Canceled, which callers would not retry.
		err = rpctypes.ErrGRPCStopped
	}
	if hedge.Transient(err) {
		r.routes.members.suspect(leader)
	}
	return err
}

package client

import (
	"context"
	"reflect"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
)

// NewRouting is like New, but if the client's node lacks the shard of a request, the client calls a node that has it. It learns
// those nodes from responses, and connects to their advertised client URLs with the credentials of etcd. If such a
// node is unknown or unreachable, it uses the endpoints of etcd. Closing the client or etcd closes the further connections.
//
// Routing has no effect on etcd servers or in a clientv3 namespace.
func NewRouting(etcd *clientv3.Client) *Client {
	c := New(etcd)
	c.routes = &routes{members: newMembers(c.conns, c.leftEndpoint)}
	c.transport = c.conns.hinted
	return c
}

// routes is the state of a routing client.
type routes struct {
	hints   hintCache
	members *members
}

// unwrappedWatcher is the type of clientv3's own Watcher.
var unwrappedWatcher = reflect.TypeOf(clientv3.NewWatchFromWatchClient(nil, nil))

func (c *Client) routing() bool { return c.routes != nil && !c.plain.Load() }

// watcher returns the watch API for a key. A wrapper is never bypassed.
func (c *Client) watcher(key string) clientv3.Watcher {
	if c.routing() && reflect.TypeOf(c.etcd.Watcher) == unwrappedWatcher {
		if l := c.routes.members.usable(c.routes.hints.of(key)); l != nil {
			return l.watcher
		}
	}
	return c.etcd.Watcher
}

// route sends one attempt and learns from its response. Only the first attempt goes to the hinted member.
func (r *request) route(ctx context.Context, first bool, call rpc) error {
	routes := r.c.routes
	key, lease := leaderhint.Subject(call.req)
	if key == "" && (lease == 0 || r.leaseNode == nil) {
		return r.toEndpoints(ctx, call)
	}
	node := r.hintedNode(key)
	var trailer metadata.MD
	ctx, call = leaderhint.Ask(ctx), call.with(grpc.Trailer(&trailer))
	var direct *link
	if first {
		direct = routes.members.usable(node)
	}
	var err error
	if direct == nil {
		err = r.toEndpoints(ctx, call)
	} else {
		r.awaited.Store(node)
		err = r.send(ctx, direct.conn, call)
		r.awaited.Store(0)
		if hedge.Transient(err) && !hedge.Overloaded(err) {
			routes.members.suspect(node)
		}
	}
	if err != nil {
		return err
	}
	// A member that is merely overloaded responds before a detour does, and stays in use.
	if overtaken := r.awaited.Swap(0); overtaken != 0 {
		routes.members.suspect(overtaken)
	}
	r.learn(key, leaderhint.Parse(trailer), direct != nil || node == 0)
	return nil
}

// hintedNode returns the member to call for a key, or for the request's lease if key is empty. 0 stands for the endpoints.
func (r *request) hintedNode(key string) uint64 {
	if key == "" {
		return r.leaseNode.Load()
	}
	return r.c.routes.hints.of(key)
}

// learn updates what hintedNode returns. Without a hint, the node that responded has the shard. That confirms the cache if the
// attempt has followed it. Otherwise it is unknown which node that was, and the hinted member may no longer have it.
func (r *request) learn(key string, hint leaderhint.Hint, followed bool) {
	switch {
	case hint.Leader == 0 && followed:
	case key == "":
		r.leaseNode.Store(hint.Leader)
	default:
		r.c.routes.hints.learn(key, hint)
	}
}

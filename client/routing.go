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

// NewRouting is like New, but the client sends each request directly to the leader of its shard. It learns
// the leaders from responses, and connects to their advertised client URLs with the credentials of etcd.
// If a leader is unknown or unreachable, it uses the endpoints of etcd. Closing the client or etcd closes the
// connections to the leaders.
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
	leaders leaders
	members *members
}

// unwrappedWatcher is the type of clientv3's own Watcher.
var unwrappedWatcher = reflect.TypeOf(clientv3.NewWatchFromWatchClient(nil, nil))

func (c *Client) routing() bool { return c.routes != nil && !c.plain.Load() }

// watcher returns the watch API for a key. A wrapper is never bypassed.
func (c *Client) watcher(key string) clientv3.Watcher {
	if c.routing() && reflect.TypeOf(c.etcd.Watcher) == unwrappedWatcher {
		if l := c.routes.members.usable(c.routes.leaders.of(key)); l != nil {
			return l.watcher
		}
	}
	return c.etcd.Watcher
}

// route sends one attempt and learns from its response. Only the first attempt goes to the cached leader.
func (r *request) route(ctx context.Context, first bool, call rpc) error {
	routes := r.c.routes
	key, lease := leaderhint.Subject(call.req)
	if key == "" && (lease == 0 || r.leaseLeader == nil) {
		return r.toEndpoints(ctx, call)
	}
	leader := r.cachedLeader(key)
	var trailer metadata.MD
	ctx, call = leaderhint.Ask(ctx), call.with(grpc.Trailer(&trailer))
	var direct *link
	if first {
		direct = routes.members.usable(leader)
	}
	var err error
	if direct == nil {
		err = r.toEndpoints(ctx, call)
	} else {
		r.awaited.Store(leader)
		err = r.send(ctx, direct.conn, call)
		r.awaited.Store(0)
		if hedge.Transient(err) && !hedge.Overloaded(err) {
			routes.members.suspect(leader)
		}
	}
	if err != nil {
		return err
	}
	// A leader that is merely overloaded responds before a detour does, and stays in use.
	if overtaken := r.awaited.Swap(0); overtaken != 0 {
		routes.members.suspect(overtaken)
	}
	r.learn(key, leaderhint.Parse(trailer), direct != nil || leader == 0)
	return nil
}

// cachedLeader returns the leader of a key, or of the request's lease if key is empty. 0 means unknown.
func (r *request) cachedLeader(key string) uint64 {
	if key == "" {
		return r.leaseLeader.Load()
	}
	return r.c.routes.leaders.of(key)
}

// learn updates what cachedLeader returns. Without a hint, the node that responded leads. That confirms the cache if the
// attempt has followed it. Otherwise it is unknown which node that was, and the cached leader may be another.
func (r *request) learn(key string, hint leaderhint.Hint, followed bool) {
	switch {
	case hint.Leader == 0 && followed:
	case key == "":
		r.leaseLeader.Store(hint.Leader)
	default:
		r.c.routes.leaders.learn(key, hint)
	}
}

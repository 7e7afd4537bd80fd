package lock

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// adaptBackend returns c.Backend, with the released fields adapted in place of its nil ones.
func adaptBackend(c *Config) contract.LockBackend {
	b := c.Backend
	if b.Store == nil && c.Store != nil {
		adapted := contract.AdaptStore(c.Store, contract.Optional(c.Node, contract.Optional[contract.ReleasedPeeker](c.Store, nil)))
		b.Store = adaptedStore{releasedStore{c.Store}, adapted, adapted}
	}
	if b.Node == nil {
		b.Node = adaptedNode{Node: c.Node}
	}
	if c.TokenFloor != nil || c.KeepsMinimums != nil {
		hooks := contract.LockHooks{Floor: c.TokenFloor, Minimums: c.KeepsMinimums}
		b.Node = hookedNode{b.Node, hooks.Or(b.Node)}
	}
	if b.Host == nil {
		b.Host = contract.Optional[contract.LockHost](c.Store, routerHost{})
	}
	return b
}

// releasedStore embeds a Store one level deeper, so that the adapted methods take precedence.
type releasedStore struct{ Store }

// adaptedStore leaves quotas to the Store.
type adaptedStore struct {
	releasedStore
	contract.Reader
	contract.Writer
}

// LeaseGrant ignores the quota.
func (s adaptedStore) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest, _ contract.Quota) (*pb.LeaseGrantResponse, error) {
	return s.Store.LeaseGrant(ctx, r)
}

type adaptedNode struct {
	Node
	contract.NeverRestored
}

// NewWatchGroup adapts the node's Watchers.
func (n adaptedNode) NewWatchGroup() contract.WatchGroup {
	return contract.AdaptWatchers(n.Watchers())
}

// hookedNode lets the released functions of Config replace a node's methods.
type hookedNode struct {
	contract.LockNode
	hooks contract.LockHooks
}

// TokenFloor prefers Config.TokenFloor.
func (n hookedNode) TokenFloor() int64 { return n.hooks.TokenFloor() }

// KeepsMinimums prefers Config.KeepsMinimums.
func (n hookedNode) KeepsMinimums() bool { return n.hooks.KeepsMinimums() }

// routerHost is the host for a Store that calls the router directly.
type routerHost struct{}

// AsServer returns a context with the server's identity.
func (routerHost) AsServer(ctx context.Context) context.Context { return auth.With(ctx, auth.Server) }

// Permit returns a permit that never ends, because the router authorizes only single requests.
func (routerHost) Permit(contract.QueueAccess) contract.Permit { return endlessPermit{} }

// Rejected reports whether the router refused a request.
func (routerHost) Rejected(err error) bool {
	return mvcc.Rejected(err) || errors.Is(err, router.ErrSeveralShards) || errors.Is(err, auth.ErrPermissionDenied)
}

// Overloaded reports whether a budget or a leader's queue was full.
func (routerHost) Overloaded(err error) bool {
	return errors.Is(err, budget.ErrExhausted) || errors.Is(err, raft.ErrTooManyRequests)
}

// Transient reports whether the router timed out.
func (routerHost) Transient(err error) bool { return errors.Is(err, raft.ErrTimeout) }

// Stopping reports whether the context was cancelled with ErrClosed.
func (routerHost) Stopping(ctx context.Context) bool { return errors.Is(context.Cause(ctx), ErrClosed) }

// MinTTL returns one second.
func (routerHost) MinTTL() int64 { return 1 }

type endlessPermit struct{}

// Check returns nil.
func (endlessPermit) Check(context.Context) error { return nil }

// CheckWaiter returns nil.
func (endlessPermit) CheckWaiter(context.Context) error { return nil }

// Changed is never readable.
func (endlessPermit) Changed() <-chan struct{} { return nil }

// Close does nothing.
func (endlessPermit) Close() {}

package router

import (
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	watchfeed "github.com/latchkey-db/latchkey/router/feed"
	"github.com/latchkey-db/latchkey/router/layout"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
)

// Providing serves this node's replicas to gateways that have none. It checks no permissions.
type Providing struct {
	r     *Router
	feeds provider.Sessions[source]
	pins  provider.Sessions[*pinnedView]
}

// Providing returns the service through which gateways on other nodes use this node's replicas.
func (r *Router) Providing() *Providing { return &r.providing }

func (h *Providing) close() {
	h.feeds.Close()
	h.pins.Close()
}

// servingReplica is a local replica that serves one call of a gateway, with the routing for that call.
type servingReplica struct {
	*routing
	d *localShard
}

// replica returns the serving replica of a shard. After an error the call has certainly had no effect.
func (h *Providing) replica(shardID uint64) (servingReplica, error) {
	rt := h.r.routes().direct
	d := rt.replicaOf(shardID)
	switch {
	case rt.retired(shardID):
		return servingReplica{}, shard.ErrFrozen
	case d == nil || !d.Descriptor().HasDescriptor() || h.r.suspect():
		return servingReplica{}, raft.ErrNotLeader
	}
	return servingReplica{rt, d}, nil
}

// Status describes the local replica of a shard. Call it after serving a request, so that the status reflects that request.
func (h *Providing) Status(shardID uint64) provider.Status {
	at, err := h.replica(shardID)
	if err != nil {
		return provider.Status{}
	}
	return at.status()
}

func (h servingReplica) status() provider.Status {
	known := h.d.Leader()
	s := provider.Status{
		Serves: true, Leader: h.d.leaderNode(), Term: known.Term, Slow: h.layout.Bypassed[h.d.ShardID()] == layout.SlowDisk,
		Applied: h.d.Applied(), Revision: h.d.Rev(), Resolved: h.d.Resolved(), AuthEpoch: h.d.AuthBarrier().Epoch,
	}
	if known.ReplicaID == h.d.ReplicaID() {
		s.Leader = h.self
	}
	return s
}

// CallLeader calls fn once with the leader of a shard. It refuses at once if the replica knows none, so that
// the gateway can try another provider. The status is that of the replica that served the call.
func (h *Providing) CallLeader(ctx context.Context, shardID uint64, fn func(context.Context, leader.Leader) error) (provider.Status, error) {
	at, err := h.replica(shardID)
	if err != nil {
		return provider.Status{}, err
	}
	ctx, cancel := h.r.bounded(ctx)
	defer cancel()
	err = raft.ErrNotLeader
	if at.d.AwaitBegun(ctx) == nil {
		if l, ok := at.d.calls.Leader(); ok {
			err = fn(ctx, providerLeader{to: l, at: at})
		}
	}
	return at.status(), err
}

var errBadQuery = errors.New("unsupported query; the gateway may run a newer version")

// Query serves a query about a shard. The status is that of the replica that served it.
func (h *Providing) Query(ctx context.Context, shardID uint64, q *provider.Query) (*provider.Answer, provider.Status, error) {
	if v := q.GetView(); v.GetPin() != 0 {
		a, err := h.readPinned(ctx, v)
		return a, h.Status(shardID), err
	}
	at, err := h.replica(shardID)
	if err != nil {
		return nil, provider.Status{}, err
	}
	if q.GetQuery() == nil {
		return &provider.Answer{}, at.status(), nil
	}
	raiseTo(&h.r.shown, q.GetShown())
	var a *provider.Answer
	if err = at.reachFor(ctx, q); err == nil {
		for again := true; again; again = errors.Is(err, mvcc.ErrReplaced) && ctx.Err() == nil {
			a, err = at.answer(ctx, q)
		}
	}
	if errors.Is(err, errMoved) {
		err = mvcc.ErrReplaced // errMoved is local to this node; ErrReplaced makes the gateway retry at a later revision
	}
	return a, at.status(), err
}

// reachFor waits until the replica has applied a query's index. If the shard is down, a serializable read proceeds
// without it, and so does a read of keys at a revision, which openAt checks.
func (h servingReplica) reachFor(ctx context.Context, q *provider.Query) error {
	serializable := q.GetRead() != nil && q.GetRead().GetFreshness() == provider.Read_FRESHNESS_SERIALIZABLE
	atRevision := q.GetView() != nil && !q.GetView().GetLocked() && q.GetView().GetHash() == nil
	if h.d.Applied() >= q.GetApplied() || !serializable && !atRevision {
		return h.reach(ctx, q.GetApplied())
	}
	_, err := h.d.unlessDown(ctx, func(ctx context.Context) error { return h.reach(ctx, q.GetApplied()) })
	return err
}

// reach waits until the replica has applied an index.
func (h servingReplica) reach(ctx context.Context, index uint64) error {
	if h.d.Applied() >= index {
		return nil
	}
	ctx, cancel := h.bounded(ctx)
	defer cancel()
	return h.d.AwaitApplied(ctx, index)
}

func (h servingReplica) answer(ctx context.Context, q *provider.Query) (a *provider.Answer, err error) {
	a = new(provider.Answer)
	scope := decodeScope(q.GetScope())
	switch q := q.GetQuery().(type) {
	case *provider.Query_Read:
		return h.read(ctx, q.Read, scope)
	case *provider.Query_View:
		return h.view(ctx, q.View)
	case *provider.Query_ScopedBarrier:
		return h.scopedBarrier(ctx, scope)
	case *provider.Query_Lease:
		return h.lease(ctx, q.Lease, scope)
	case *provider.Query_AllLeases:
		return h.allLeases(ctx)
	case *provider.Query_LeaseKeys:
		return h.leaseKeys(ctx, q.LeaseKeys)
	case *provider.Query_Changes:
		a.Revisions, err = h.d.changesAbove(ctx, q.Changes.GetAbove(), int(q.Changes.GetLimit()))
	case *provider.Query_Swept:
		err = h.awaitPhysicalCompaction(ctx, h.d, q.Swept)
		a.RetainedBytes, a.CurrentBytes = h.d.sizes()
	case *provider.Query_FeedChange:
		a.Session, err = h.changeFeed(q.FeedChange)
	case *provider.Query_FeedPoll:
		a.Frame, err = h.pollFeed(ctx, q.FeedPoll)
	default:
		err = errBadQuery
	}
	return a, err
}

// errNoSession is returned for a feed or a pinned view that has timed out or was lost in a restart.
var errNoSession = errors.New("the provider of the shard has restarted or closed the session")

// source is the provider's end of a feed. It records the watched replica, because a shard that leaves this node and returns
// gets a new one.
type source struct {
	*watchfeed.Source
	d *localShard
}

func (h servingReplica) changeFeed(c *provider.FeedChange) (id uint64, err error) {
	id = c.GetFeed()
	if id == 0 {
		id = h.providing.feeds.Add(source{watchfeed.NewSource(h.d.Store, h.delivery, &h.history, h.d.want), h.d}, h.timeout)
	}
	return id, h.useFeed(id, func(s source) error {
		s.Change(c)
		return nil
	})
}

func (h servingReplica) pollFeed(ctx context.Context, id uint64) (frame *provider.Frame, err error) {
	err = h.useFeed(id, func(s source) error {
		frame, err = s.Next(ctx, h.election)
		return err
	})
	return frame, err
}

func (h servingReplica) useFeed(id uint64, use func(source) error) error {
	s, release, ok := h.providing.feeds.Use(id)
	if !ok {
		return errNoSession
	}
	defer release()
	if s.d != h.d {
		return errNoSession
	}
	return use(s)
}

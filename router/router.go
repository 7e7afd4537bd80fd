package router

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/internal/base/share"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/contract/leader"
	"github.com/latchkey-db/latchkey/internal/placement/reports"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// ErrSeveralShards is returned for a call whose keys lie on more shards than the
// call can be served from.
var ErrSeveralShards = errors.New("router: the request spans several shards")

// errUnplaced is returned when the map names no shard, or one that has no
// replica here.
var errUnplaced = errors.New("no shard of this node owns the key")

// System is what the router asks of the system shard's state on this node. system.Cluster
// implements it.
type System interface {
	// State returns the newest state of the system shard that the node knows.
	State() *system.State
}

// Config is what a Router is made of.
type Config struct {
	// System says which shard owns what, and which users there are.
	System System
	// Order hands out revisions where there are several shards.
	Order Order
	// UserStore is where users and roles are kept.
	UserStore UserStore
	// PeerLeaders finds leaders on other nodes; nil if there are none.
	PeerLeaders leader.Leaders
	// PeerHolders reaches the shards of which this node has no replica; nil if it has them all. Reports has
	// their sizes and revisions, and Election is Raft's election timeout.
	PeerHolders leader.Holders
	Reports     *reports.Board
	Election    time.Duration
	// Suspect, if not nil, reports whether this node's replicas may be corrupt. It then serves no gateway.
	Suspect func() bool
	// Budgets are the node's budgets. If it is nil, nothing is limited.
	Budgets *budget.Set
	// Delivery paces the feeds for other nodes. If it is nil, the router has its own, with default limits.
	Delivery *delivery.Node
	// Self is this node's member id.
	Self uint64
	// Replicas provides this node's replicas of the data shards, which may change.
	Replicas Replicas
	// Shards are used if Replicas is nil: a fixed set of replicas by shard ID. The map must not
	// be changed afterwards.
	Shards map[uint64]*shard.Data
	// WideWrites has writes over several shards be carried out.
	WideWrites bool
	// Timeout bounds every call that waits for a leader or for the log.
	Timeout time.Duration
	// Compactor gives disk space of removed records back.
	Compactor func(ctx context.Context) error

	// Leaders and Holders are used if PeerLeaders and PeerHolders are nil.
	Leaders Leaders
	Holders Holders

	// Map is used if System is nil.
	//
	// Deprecated: Use System.
	Map System

	// Directory is used if UserStore is nil.
	//
	// Deprecated: Use UserStore.
	Directory UserStore
}

// Router serves the keyspace on this node. It implements what package api asks
// of the layers below.
type Router struct {
	system  System
	order   Order
	leaders leader.Leaders
	self    uint64
	budgets *budget.Set
	// delivery paces the feeds for other nodes, and history has the scans that lagging watchers share.
	delivery *delivery.Node
	history  mvcc.HistoryCache
	// holders to suspect are those of Config. holding serves other nodes' calls of holders.
	holders  leader.Holders
	reports  *reports.Board
	election time.Duration
	suspect  func() bool
	holding  Holding
	// recording is set while this node records that all shards have an auth epoch barrier.
	recording atomic.Bool
	// crossShardWrites is Config.WideWrites.
	crossShardWrites bool
	userStore        contract.UserStore
	// noUsers is what there is of users where the system shard's state has none.
	noUsers  *auth.State
	replicas Replicas
	// current caches the routing of the latest layout; rerouting orders its replacements.
	current   atomic.Pointer[routing]
	rerouting sync.Mutex
	timeout   time.Duration
	compact   func(ctx context.Context) error
	// revisionCloser asks for what watches wait for.
	revisionCloser *revisionCloser
	// newest is what calls on this node ask the oracle together.
	newest share.Share[struct{}, raft.Block]
	// attempts are the transactions over several shards that this node coordinates.
	attempts attempts
	// running is the lifetime of what the router does of its own.
	running *lifetime
	// started is when the router was created.
	started time.Time
	// authEpoch is at least the auth epoch barrier of every shard that a newer routing has replaced.
	authEpoch atomic.Int64
	// shown is the highest revision that clients have seen from this node.
	shown atomic.Int64
}

// New returns a router.
func New(c Config) *Router {
	r := &Router{
		system: cmp.Or(c.System, c.Map), order: c.Order, leaders: cmp.Or(c.PeerLeaders, adaptLeaders(c.Leaders)), self: c.Self, crossShardWrites: c.WideWrites,
		userStore: adaptUserStore(cmp.Or(c.UserStore, c.Directory)), noUsers: auth.New(), replicas: c.Replicas, timeout: c.Timeout, compact: c.Compactor,
	}
	r.holders, r.reports, r.election, r.suspect = cmp.Or(c.PeerHolders, adaptHolders(c.Holders)), cmp.Or(c.Reports, new(reports.Board)), c.Election, c.Suspect
	if r.holding.r = r; r.suspect == nil {
		r.suspect = func() bool { return false }
	}
	r.budgets = cmp.Or(c.Budgets, new(budget.Set))
	if r.delivery = c.Delivery; r.delivery == nil {
		r.delivery = delivery.NewNode(budget.NewSet(budget.Limits{}))
	}
	r.revisionCloser, r.running, r.started = newRevisionCloser(r), newLifetime(), time.Now()
	r.newest.Go, r.newest.Join = r.running.run, share.Same[struct{}]
	r.newest.Ask = func(ctx context.Context, _ struct{}) (raft.Block, error) {
		ctx, cancel := r.bounded(ctx)
		defer cancel()
		return r.order.Newest(ctx)
	}
	if r.replicas == nil {
		r.replicas = &fixedShards{system: r.system, shards: c.Shards}
	}
	// This node may have shown what it holds before it was started anew. What it showed and
	// does not hold yet, serializable reads wait for.
	r.Revision()
	return r
}

// Resume has the node show no revision below one that it showed before its process was
// restarted. Its own replicas may lack that revision: it can belong to another shard, or the node may have bypassed a slow disk.
func (r *Router) Resume(ctx context.Context) error {
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	if d, err := r.routes().whole(); err == nil && !d.Shape().Ordered {
		err := r.confirm(ctx, d)
		r.Revision()
		return err
	}
	now, err := r.newestRevision(ctx)
	if err != nil {
		return err
	}
	raiseTo(&r.shown, now.Newest)
	return nil
}

// Close ends what the router does of its own. The shards are still there.
func (r *Router) Close() {
	r.running.end()
	r.holding.close()
}

// bounded gives a call the time that it may take. When it is over the outcome is
// etcd's timeout, not the client's.
func (r *Router) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, r.timeout, raft.ErrTimeout)
}

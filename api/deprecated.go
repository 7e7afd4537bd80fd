package api

import (
	"context"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/system"
)

// adaptBackend moves the released fields of c into the nil fields of c.Backend. Afterwards the services can reach the
// layers below only through Backend, which NewServer meters.
func adaptBackend(c *Config) {
	b := &c.Backend
	fill(&b.Store, &c.Store, adaptStore)
	fill(&b.Leases, &c.Leases, adaptLeases)
	fill(&b.Watches, &c.Watches, func(w Watches) contract.Watches { return adaptedWatches{w} })
	if b.Tokens == nil && c.Users != nil {
		b.Tokens = unstoredTokens{}
	}
	fill(&b.Users, &c.Users, adaptUsers)
	fill(&b.Cluster, &c.Cluster, adaptCluster)
	fill(&b.Maintenance, &c.Maintenance, adaptMaintenance)
	adaptHooks(c)
}

// adaptHooks lets the released functions of c that are not nil replace the backend's methods.
func adaptHooks(c *Config) {
	b := &c.Backend
	if b.Cluster != nil && (c.TokenFloor != nil || c.KeepsMinimums != nil) {
		hooks := contract.LockHooks{Floor: c.TokenFloor, Minimums: c.KeepsMinimums}
		b.Cluster = hookedCluster{b.Cluster, hooks.Or(b.Cluster)}
	}
	if b.Leases != nil && c.OutOfSpace != nil {
		b.Leases = hookedLeases{b.Leases, c.OutOfSpace}
	}
}

type hookedCluster struct {
	contract.Cluster
	hooks contract.LockHooks
}

// TokenFloor prefers Config.TokenFloor.
func (c hookedCluster) TokenFloor() int64 { return c.hooks.TokenFloor() }

// KeepsMinimums prefers Config.KeepsMinimums.
func (c hookedCluster) KeepsMinimums() bool { return c.hooks.KeepsMinimums() }

type hookedLeases struct {
	contract.Leases
	outOfSpace func(lease int64) bool
}

// LeaseOutOfSpace calls Config.OutOfSpace.
func (l hookedLeases) LeaseOutOfSpace(id int64) bool { return l.outOfSpace(id) }

func fill[Full, Released any](full *Full, released *Released, adapt func(Released) Full) {
	if any(*full) == nil && any(*released) != nil {
		*full = adapt(*released)
	}
	var none Released
	*released = none
}

func adaptStore(s Store) contract.Store { return adaptedStore{contract.AdaptStore(s, s), s} }

type adaptedStore struct {
	contract.AdaptedStore
	kvCalls
}

// kvCalls are the methods of Store that lock.Store lacks.
type kvCalls interface {
	RangeStream(ctx context.Context, r *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error
	Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error)
	Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error)
}

// BatchShard always returns false, which disables call groups for a released Store.
func (adaptedStore) BatchShard([]byte) (uint64, bool) { return 0, false }

// Write sends a put to the released Store's Put method, and any other write to the embedded AdaptedStore.
func (s adaptedStore) Write(ctx context.Context, b contract.Batch) {
	if r, ok := b.Writes[0].Request.(*pb.PutRequest); ok {
		b.Writes[0].Finish(s.Put(ctx, r))
	} else {
		s.AdaptedStore.Write(ctx, b)
	}
}

func adaptLeases(l Leases) contract.Leases {
	return adaptedLeases{l, contract.Optional[dataLeaders](l, fallbacks{}), contract.Optional[diskSpace](l, fallbacks{})}
}

type adaptedLeases struct {
	Leases
	dataLeaders
	diskSpace
}

// LeaseRenew passes admit in the context, because the released method has no such parameter.
func (l adaptedLeases) LeaseRenew(ctx context.Context, id int64, admit contract.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	return l.Leases.LeaseRenew(contract.Carry(ctx, admit), id)
}

// LeaseRenewBatch renews nothing, so the caller falls back to single renewals.
func (adaptedLeases) LeaseRenewBatch(context.Context, []int64) []int64 { return nil }

type adaptedWatches struct{ watches Watches }

// NewWatchGroup adapts the group.
func (w adaptedWatches) NewWatchGroup() contract.WatchGroup {
	return contract.AdaptWatchers(w.watches.NewWatchGroup())
}

func adaptUsers(u Users) contract.Users { return contract.Optional[contract.Users](u, adaptedUsers{u}) }

// releasedUsers lets a struct embed Users, which has a method of the same name.
type releasedUsers = Users

type adaptedUsers struct{ releasedUsers }

// ProveAuthDisabled falls back to ProveUsers.
func (u adaptedUsers) ProveAuthDisabled(ctx context.Context, users *auth.State) (proved bool, err error) {
	return true, u.ProveUsers(ctx, users)
}

// KnownAuthEpoch falls back to the epoch of Users. If that fails, no state is new enough, so long calls pause.
func (u adaptedUsers) KnownAuthEpoch() uint64 {
	users, err := u.Users(context.Background())
	if err != nil {
		return math.MaxUint64
	}
	return users.Epoch
}

// unstoredTokens stands for the tokens of a released Users, which stores none.
type unstoredTokens struct{}

// ExpireToken does nothing.
func (unstoredTokens) ExpireToken(context.Context, string) error { return nil }

func adaptCluster(c Cluster) contract.Cluster {
	var safety contract.LockSafety = contract.NeverRestored{}
	if record, ok := c.(clusterRecord); ok {
		safety = recordedSafety{record}
	}
	return adaptedCluster{c, contract.Optional[confirmer](c, fallbacks{}), safety}
}

type adaptedCluster struct {
	Cluster
	confirmer
	contract.LockSafety
}

// recordedSafety reads the state of a released Cluster that is built on system.Cluster.
type recordedSafety struct{ record clusterRecord }

// TokenFloor returns the revision of the last restore or rollback. The state does not tell a migration from etcd apart
// from a restore, so this counts both.
func (s recordedSafety) TokenFloor() int64 {
	c := &s.record.State().Cluster
	return max(c.FirstRevision, c.Rollback.Revision)
}

// KeepsMinimums checks the cluster version.
func (s recordedSafety) KeepsMinimums() bool { return s.record.State().KeepsMinimums() }

func adaptMaintenance(m Maintenance) contract.Maintenance {
	return adaptedMaintenance{
		m, contract.Optional[contract.Revisions](m, fallbacks{}),
		contract.Optional[catchingUp](m, fallbacks{}), contract.Optional[keyOwner](m, fallbacks{}),
	}
}

type adaptedMaintenance struct {
	Maintenance
	contract.Revisions
	catchingUp
	keyOwner
}

// Status converts the status.
func (m adaptedMaintenance) Status() contract.NodeStatus {
	return contract.NodeStatus(m.Maintenance.Status())
}

// WriteSnapshot forwards the call. If the backend does not announce the backup's size, w buffers the backup in memory.
func (m adaptedMaintenance) WriteSnapshot(ctx context.Context, w contract.SnapshotWriter) error {
	return m.Maintenance.WriteSnapshot(ctx, w)
}

// The optional extensions of Leases, Cluster and Maintenance.
type (
	dataLeaders   interface{ KnowsDataLeader() bool }
	diskSpace     interface{ LeaseOutOfSpace(id int64) bool }
	clusterRecord interface{ State() *system.State }
	confirmer     interface {
		ConfirmAlarms(context.Context) error
		ConfirmSize(context.Context) error
	}
	catchingUp interface{ AwaitCaughtUp(context.Context) error }
	keyOwner   interface{ OwnKey() []byte }
)

// fallbacks has the methods that a released Leases, Cluster or Maintenance may lack.
type fallbacks struct{}

// KnowsDataLeader returns false, so a keepalive stream's require-leader check depends only on the system shard's leader.
func (fallbacks) KnowsDataLeader() bool { return false }

// LeaseOutOfSpace assumes that the disks have space.
func (fallbacks) LeaseOutOfSpace(int64) bool { return false }

// ConfirmAlarms assumes that the node does not lag.
func (fallbacks) ConfirmAlarms(context.Context) error { return nil }

// ConfirmSize assumes that the node does not lag.
func (fallbacks) ConfirmSize(context.Context) error { return nil }

// AwaitCaughtUp assumes that the node does not lag.
func (fallbacks) AwaitCaughtUp(context.Context) error { return nil }

// OwnKey returns the lowest key.
func (fallbacks) OwnKey() []byte { return []byte{0} }

// PeekRevision returns 0, for an unknown revision.
func (fallbacks) PeekRevision() int64 { return 0 }

// ClusterRevision blocks until ctx ends, so lock events report no age.
func (fallbacks) ClusterRevision(ctx context.Context) (int64, error) {
	<-ctx.Done()
	return 0, ctx.Err()
}

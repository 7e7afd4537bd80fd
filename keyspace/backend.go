package keyspace

import (
	"context"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/system"
)

// Router is the layer below, which tests replace. Requests have been validated, and the context has the caller's identity,
// against which the router checks key permissions. Response headers carry only the revision.
type Router interface {
	Store
	Leases
	Auth
	Storage
	Watches
}

// Store is the router's keys.
type Store interface {
	Read(ctx context.Context, q router.Query) (*pb.RangeResponse, error)
	// LeaseRenewAhead renews a lease, without a read barrier of the shard of key. proved returns nil until that
	// shard has applied a later proposal, and then reads InShard. A ttl of 0 means that the caller must renew as usual.
	LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved router.RangeFunc, err error)
	// LeaseNear returns a random positive lease ID that the shard of key owns. The same holds for its
	// keys.DelayLease.
	LeaseNear(key []byte) int64
	// Divided reports whether the keys of a range lie on several shards.
	Divided(key, end []byte) bool
	router.Writer
	// BatchShard returns the shard of a key, or 0 if no shard owns it in this node's map. local says that this node serves the
	// shard from its own replica. It never waits.
	BatchShard(key []byte) (shard uint64, local bool)
	// RangeStream passes the response to emit in chunks of about maxBytes. The last has the header, more and count.
	RangeStream(ctx context.Context, r *pb.RangeRequest, maxBytes int, emit func(*pb.RangeResponse) error) error
	Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error)
}

// Leases is the router's lease table.
type Leases interface {
	LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error)
	LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error)
	// LeaseRenew renews a lease at the moment of the call. A TTL of 0 means that there is no such lease.
	LeaseRenew(ctx context.Context, id int64, admit router.AdmitFunc) (*pb.LeaseKeepAliveResponse, error)
	// LeaseRenewBatch makes one attempt to renew leases of one shard. It returns a TTL for each, or nil. Without a
	// positive TTL, the caller must call LeaseRenew.
	LeaseRenewBatch(ctx context.Context, ids []int64) (ttls []int64)
	LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error)
	LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error)
	// LeaseOutOfSpace reports whether the shard of a lease, or for 0 every shard, lacks the disk space to grow.
	// LeaseGrant does not check that, so its caller must.
	LeaseOutOfSpace(id int64) bool
}

// Watches opens groups of watchers.
type Watches interface {
	NewWatchGroup() router.Watchers
}

// Auth is the users and roles, as a gateway checks requests against them.
type Auth interface {
	// Users returns the state that this node knows. Afterwards no request passes that was checked against an older one.
	Users(ctx context.Context) (*auth.State, error)
	// ConfirmUnchanged returns router.ErrOutdated unless a state from Users is still the newest.
	ConfirmUnchanged(ctx context.Context, users *auth.State) error
	// ConfirmAuthDisabled is ConfirmUnchanged for a state with auth disabled. proved is false if no leader has responded.
	ConfirmAuthDisabled(ctx context.Context, users *auth.State) (proved bool, err error)
	// KnownAuthEpoch returns the highest auth epoch that this node knows of. It covers every change that was acknowledged
	// before an event that a watch group has returned was written. It is called for each message, so it must be cheap.
	KnownAuthEpoch() uint64
	// ConfirmUsers returns the newest state.
	ConfirmUsers(ctx context.Context) (*auth.State, error)
	// ChangeUsers makes one change, as the sender in r's header.
	ChangeUsers(ctx context.Context, r *pb.InternalRaftRequest) error
	// Login issues a simple token with a prefix to a user whose password has been checked.
	Login(ctx context.Context, user, prefix string) (token string, err error)
}

// Storage is the node's data as a whole.
type Storage interface {
	// Revision returns an issued revision for a response header. It may lag.
	Revision() int64
	// DBSize returns the bytes that the quota counts. Every write calls it, so it must be cheap.
	DBSize() int64
	// ConfirmSize returns when DBSize reflects every acknowledged deletion and compaction.
	ConfirmSize(ctx context.Context) error
	// ReadOwn checks that this node's replicas can be read. It waits for no other node.
	ReadOwn(ctx context.Context) error
	// WriteSnapshot writes a backup at one revision, without padding and checksum.
	WriteSnapshot(ctx context.Context, w io.Writer, sizer backup.Sizer) error
}

// Cluster is the system shard as this node knows it.
type Cluster interface {
	// ClusterID and MemberID never change while the process runs.
	ClusterID() uint64
	MemberID() uint64
	// Term is the system shard's.
	Term() uint64
	State() *system.State
	// Alarms returns the raised alarms.
	Alarms() []*pb.AlarmMember
	// RaiseAlarm and ClearAlarm return the alarms that the call has changed.
	RaiseAlarm(ctx context.Context, member uint64, a pb.AlarmType) ([]*pb.AlarmMember, error)
	ClearAlarm(ctx context.Context, member uint64, a pb.AlarmType) ([]*pb.AlarmMember, error)
	// ConfirmAlarms returns when Alarms and Suspect reflect every change that was acknowledged before the call.
	ConfirmAlarms(ctx context.Context) error
	// Suspect reports whether a CORRUPT alarm says that this node's data may be wrong.
	Suspect() bool
}

// Compactor frees space when the store nears its quota.
type Compactor interface {
	// Admit delays an acquire while writers outrun the compaction.
	Admit(ctx context.Context, mode router.Mode, request proto.Message) error
	// NoteWrite starts a compaction if a write has made one due.
	NoteWrite()
	// AwaitRoom waits while compaction frees space, and reports whether bytes more then fit into the quota.
	// It fails only if ctx ends.
	AwaitRoom(ctx context.Context, bytes int64) (bool, error)
}

// StoredTokens is the simple tokens that the system shard stores.
type StoredTokens interface {
	// TokensPending reports that the node cannot verify tokens yet.
	TokensPending() bool
	// ExpireToken must precede the rejection of a token. If the token is stored but seems to have expired, it catches
	// up, and deletes the token unless another node has reported a use. After an error, the token must not be rejected.
	ExpireToken(ctx context.Context, token string) error
}

package contract

import (
	"context"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Backend is the layers below package api.
type Backend struct {
	Store       Store
	Leases      Leases
	Watches     Watches
	Users       Users
	Tokens      Tokens
	Cluster     Cluster
	Maintenance Maintenance
}

// Router is the router's share of a Backend.
type Router interface {
	Store
	Leases
	Watches
	Users
	Storage
}

// Cluster is the system shard's record of the nodes.
type Cluster interface {
	Membership
	Alarms
	LockSafety
	// ClusterID and MemberID never change while the process runs.
	ClusterID() uint64
	MemberID() uint64
	// Term and Leader are the system shard's. Leader is 0 while there is none.
	Term() uint64
	Leader() uint64
}

// Membership lists and changes the members. The errors of a change are those of package system; after an error
// of ctx its outcome is unknown.
type Membership interface {
	IsLearner() bool
	Members(ctx context.Context, linearizable bool) ([]*pb.Member, error)
	AddMember(ctx context.Context, peerURLs []string, learner bool) (id uint64, err error)
	PromoteMember(ctx context.Context, id uint64) error
	RemoveMember(ctx context.Context, id uint64) error
	UpdateMember(ctx context.Context, id uint64, peerURLs []string) error
}

// Alarms lists and changes the alarms.
type Alarms interface {
	// Alarms returns the raised alarms that this node knows.
	Alarms() []*pb.AlarmMember
	// RaiseAlarm and ClearAlarm return the alarms that the call has changed.
	RaiseAlarm(ctx context.Context, member uint64, a pb.AlarmType) ([]*pb.AlarmMember, error)
	ClearAlarm(ctx context.Context, member uint64, a pb.AlarmType) ([]*pb.AlarmMember, error)
	// ConfirmAlarms returns when Alarms reflects every change that was acknowledged before the call. Concurrent
	// calls share a read barrier.
	ConfirmAlarms(ctx context.Context) error
	// ConfirmSize returns when Storage.DBSize reflects every such deletion and compaction.
	ConfirmSize(ctx context.Context) error
}

// Maintenance is the node itself.
type Maintenance interface {
	Storage
	Status() NodeStatus
	// MoveLeader transfers this node's leaderships to a member. It may return api.ErrNotMoved.
	MoveLeader(ctx context.Context, member uint64) error
	// AwaitCaughtUp waits until this node's replicas that have a leader have caught up since its start.
	AwaitCaughtUp(ctx context.Context) error
	// OwnKey returns the key that health checks read.
	OwnKey() []byte
}

// NodeStatus has the fields that api.NodeStatus describes.
type NodeStatus struct {
	RaftIndex, RaftAppliedIndex uint64
}

// Storage is the node's data as a whole.
type Storage interface {
	Revisions
	// Revision returns an issued revision for a response header. It may lag.
	Revision() int64
	// ReadOwn checks that this node's replicas can be read. It waits for no other node.
	ReadOwn(ctx context.Context) error
	// DBSize returns the bytes that the quota counts. Every write calls it, so it must be cheap.
	DBSize() int64
	// HashKV hashes the versions up to rev, or all for 0. Hash hashes this node's whole state.
	HashKV(ctx context.Context, rev int64) (*pb.HashKVResponse, error)
	Hash(ctx context.Context) (uint32, error)
	// Defragment frees the disk space of removed versions.
	Defragment(ctx context.Context) error
	// WriteSnapshot writes a backup at one revision, without padding and checksum.
	WriteSnapshot(ctx context.Context, w SnapshotWriter) error
}

// Revisions tells how far the store has advanced.
type Revisions interface {
	// PeekRevision returns the newest revision that this node knows.
	PeekRevision() int64
	// ClusterRevision returns a revision that is at least that of every acknowledged write.
	ClusterRevision(ctx context.Context) (int64, error)
}

// SnapshotWriter is a destination that needs the size of a backup before its first byte.
type SnapshotWriter interface {
	io.Writer
	// Measuring receives the bytes counted so far, repeatedly, while the size is being computed.
	Measuring(size int64) error
	// Announce receives the size in bytes, without padding and checksum.
	Announce(size int64) error
}

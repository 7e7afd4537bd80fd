package contract

import (
	"context"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Router is the router as the layers above call it.
type Router interface {
	Store
	Leases
	Watches
	Users
	Storage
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
	// ConfirmSize returns when DBSize reflects every acknowledged deletion and compaction.
	ConfirmSize(ctx context.Context) error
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

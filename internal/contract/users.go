package contract

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// UserStore is the system shard as the store of users and roles.
type UserStore interface {
	UserWriter
	// ConfirmUsers is a read barrier for the users and roles.
	ConfirmUsers(ctx context.Context) error
	// RecordFenced records that every data shard has an auth epoch barrier of at least epoch.
	RecordFenced(ctx context.Context, epoch uint64) error
}

// UserWriter changes users, roles and tokens.
type UserWriter interface {
	// ChangeUsers makes one change, as the sender in r's header.
	ChangeUsers(ctx context.Context, r *pb.InternalRaftRequest) error
	// Login issues a simple token with a prefix to a user whose password has been checked.
	Login(ctx context.Context, user, prefix string) (token string, err error)
}

package contract

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
)

// Users is the users and roles, as a gateway checks requests against them.
type Users interface {
	UserWriter
	// Users returns the state that this node knows. Afterwards no request passes that was checked against an older one.
	Users(ctx context.Context) (*auth.State, error)
	// ProveUsers returns router.ErrOutdated unless a state from Users is still the newest.
	ProveUsers(ctx context.Context, users *auth.State) error
	// ProveAuthDisabled is ProveUsers for a state with auth disabled. proved is false if no leader has responded.
	ProveAuthDisabled(ctx context.Context, users *auth.State) (proved bool, err error)
	// KnownAuthEpoch returns the highest auth epoch that this node knows of. It covers every change that was acknowledged
	// before an event that a WatchGroup has returned was written. It is called for each message, so it must be cheap.
	KnownAuthEpoch() uint64
	// ConfirmUsers returns the newest state.
	ConfirmUsers(ctx context.Context) (*auth.State, error)
}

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

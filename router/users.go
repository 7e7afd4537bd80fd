package router

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/contract/leader"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// ErrOutdated is returned for a call whose sender's rights changed between the
// check and the moment that counts: where a write applies, or a read looks. Nothing
// was done; the same call may be made again.
var ErrOutdated = errors.New("router: users or roles changed after the request was authorized")

// UserStore is where users and roles are kept. system.Cluster implements it.
type UserStore interface {
	// ConfirmUsers proves that the users and roles that the system shard's state shows are
	// the newest.
	ConfirmUsers(ctx context.Context) error
	// ChangeUsers changes users and roles, as the sender in r's header.
	ChangeUsers(ctx context.Context, r *pb.InternalRaftRequest) error
	// Login has a simple token made.
	Login(ctx context.Context, user, prefix string) (token string, err error)
}

var _ contract.UserStore = (*system.Cluster)(nil)

// Users returns the users and roles that this node knows. No request that was
// checked against older ones passes any more: all data shards are fenced first.
func (r *Router) Users(ctx context.Context) (*auth.State, error) {
	s := r.knownUsers()
	if err := r.reroute(ctx, func(rt *routing) error { return rt.raiseEpochBarriers(ctx, s) }); err != nil {
		return nil, err
	}
	return s, nil
}

// raiseEpochBarriers raises the auth epoch barrier of every shard. A frozen shard refuses, so the caller goes on to its
// successors. They inherit a barrier that was raised before the freeze.
//
// Under partial replication the completed epoch is recorded, so that a node that restarts, or that has not
// used a shard since, need not reach them all.
func (r *routing) raiseEpochBarriers(ctx context.Context, s *auth.State) error {
	if s.Epoch <= r.system.State().Fenced {
		return nil
	}
	for _, d := range r.shards {
		if err := raiseEpochBarrier(ctx, d, shard.Fence{Epoch: s.Epoch, Closed: s.Enabled}); err != nil {
			return err
		}
	}
	if r.partialCluster() && r.recording.CompareAndSwap(false, true) {
		_ = r.running.run(func(ctx context.Context) {
			defer r.recording.Store(false)
			_ = r.userStore.RecordFenced(ctx, s.Epoch) // the next request retries
		})
	}
	return nil
}

// raiseEpochBarrier returns when a shard has an auth epoch barrier of at least f's.
func raiseEpochBarrier(ctx context.Context, d dataShard, f shard.Fence) error {
	if d.Fence().Epoch >= f.Epoch {
		return nil
	}
	return d.upTo(ctx, func(ctx context.Context, l leader.Leader) (uint64, error) { return l.Raise(ctx, f) })
}

// knownUsers returns the users and roles that this node knows. What was checked against
// older ones may still pass.
func (r *Router) knownUsers() *auth.State {
	if s := r.system.State().Auth; s != nil {
		return s
	}
	return r.noUsers
}

// ProveUsers proves that no change was acknowledged before the call which users, that this
// node has handed out, lack: all data shards were fenced before that, so that one that is
// confirmed tells. ErrOutdated says that there was one. Where users are not checked nothing is
// proved, and only what this node knows is looked at; so it is where nothing can be proved,
// before that is said.
func (r *Router) ProveUsers(ctx context.Context, users *auth.State) error {
	var confirmErr error
	if users.Enabled {
		confirmErr = r.reroute(ctx, func(rt *routing) error { return rt.confirmEpoch(ctx, users) })
	}
	if err := r.routes().stillValidOnAll(access{users: users}); err != nil {
		return err
	}
	return confirmErr
}

// ProveAuthDisabled confirms with a leader that a state with auth disabled is current, and returns ErrOutdated if it is not.
// If no leader responds within about an election timeout, it checks only the local barriers and proved is false. A cluster
// without auth must keep serving the calls that need no quorum.
func (r *Router) ProveAuthDisabled(ctx context.Context, users *auth.State) (proved bool, err error) {
	limited, cancel := context.WithTimeout(ctx, cmp.Or(r.election*5/4, r.timeout))
	defer cancel()
	err = r.reroute(limited, func(rt *routing) error { return rt.confirmEpoch(limited, users) })
	if errors.Is(err, ErrOutdated) {
		return false, err
	}
	return err == nil, r.routes().stillValidOnAll(access{users: users})
}

// confirmEpoch confirms a local shard, preferably one with a leader. Under partial replication the others
// may have one when these have none, so it then asks the system shard.
func (r *routing) confirmEpoch(ctx context.Context, users *auth.State) error {
	if led := slices.IndexFunc(r.local, (*localShard).led); led >= 0 || !r.partial() {
		return r.confirm(ctx, r.shards[r.local[max(led, 0)].ShardID()])
	}
	if err := r.userStore.ConfirmUsers(ctx); err != nil {
		return err
	}
	if r.knownUsers().Epoch > users.Epoch {
		return ErrOutdated
	}
	return nil
}

// ConfirmUsers returns the newest users and roles.
func (r *Router) ConfirmUsers(ctx context.Context) (*auth.State, error) {
	if err := r.userStore.ConfirmUsers(ctx); err != nil {
		return nil, err
	}
	return r.Users(ctx)
}

// ChangeUsers changes users and roles, as the sender in req's header. When it
// returns, no request passes any more that the change forbids.
func (r *Router) ChangeUsers(ctx context.Context, req *pb.InternalRaftRequest) error {
	if err := r.reroute(ctx, func(rt *routing) error { return rt.mayChangeUsers(ctx) }); err != nil {
		return err
	}
	if err := r.userStore.ChangeUsers(ctx, req); err != nil {
		return err
	}
	_, err := r.Users(ctx)
	return err
}

// ErrShardDown is returned for a change of users or roles while a shard has no leader. Nothing was changed.
var ErrShardDown = errors.New("router: users and roles cannot change while a shard has no leader")

// mayChangeUsers confirms the leader of every shard, if they can fail or have failed independently.
// No node serves under new users until all shards are fenced, so one that is down would stop the others.
func (r *routing) mayChangeUsers(ctx context.Context) error {
	if down := len(r.Leaderless()); !r.partialCluster() && (down == 0 || down == len(r.shards)) {
		return nil
	}
	err := r.confirmAll(ctx)
	if errors.Is(err, raft.ErrTimeout) {
		return ErrShardDown
	}
	return err
}

// Login has a simple token made of prefix for a user whose password was right.
func (r *Router) Login(ctx context.Context, user, prefix string) (token string, err error) {
	return r.userStore.Login(ctx, user, prefix)
}

// access is what a call was checked against, and for whom.
type access struct {
	users *auth.State
	id    auth.Identity
}

// access returns what the call under ctx is to be checked against.
func (r *Router) access(ctx context.Context) (access, error) {
	users, err := r.Users(ctx)
	return access{users: users, id: auth.From(ctx)}, err
}

// guard returns what goes into the log with a write that uses leases, nil where
// requests are not checked.
func (a access) guard(leases ...int64) *shard.Guard {
	if !a.users.Enabled {
		return nil
	}
	g := &shard.Guard{Epoch: a.users.Epoch}
	if len(leases) == 0 {
		return g
	}
	if writable, all := a.users.Writable(a.id); !all {
		g.Leases, g.Writable = leases, writable
	}
	return g
}

// epoch returns what a leader checks for a request that has no guard.
func (a access) epoch() contract.AuthEpoch { return contract.AuthEpoch(a.users.Epoch) }

// refused turns what a data shard said of a guard into what the sender hears.
func (a access) refused(err error) error {
	switch {
	case errors.Is(err, shard.ErrOutdated):
		return ErrOutdated
	case errors.Is(err, shard.ErrForbidden):
		return a.users.Refusal(a.id)
	default:
		return err
	}
}

// stillValid reports whether the check still held when the state of d was read, which
// must have been before this call. As in etcd, nothing is read with a token of
// another revision, be it a later one.
func (a access) stillValid(d dataShard) error {
	if d.Fence().Epoch > a.users.Epoch {
		return ErrOutdated
	}
	return a.current()
}

// stillValidOnAll is access.holds for all shards. It is for what was read of several of them,
// or of another node's replica.
func (r *routing) stillValidOnAll(a access) error {
	if uint64(r.authEpoch.Load()) > a.users.Epoch {
		return ErrOutdated
	}
	for _, d := range r.shards {
		if d.Fence().Epoch > a.users.Epoch {
			return ErrOutdated
		}
	}
	return nil
}

// current reports whether the sender's token is of the revision of the users that the
// call was checked against.
func (a access) current() error {
	if a.users.Enabled && a.id.Revision != 0 && a.id.Revision != a.users.Revision {
		return auth.ErrOldRevision
	}
	return nil
}

// everyKey checks the sender's right to every key that a shard has of a lease, or of all leases for 0.
// For one lease, right must be the permission to write.
func (a access) everyKey(ctx context.Context, d dataShard, lease int64, right func(auth.Identity, []byte, []byte) error) error {
	var permitted keys.Set
	if lease != 0 {
		permitted, _ = a.users.Writable(a.id)
	}
	return d.everyKey(ctx, lease, permitted, func(key []byte) error { return right(a.id, key, nil) })
}

// covers reports whether the sender has a right to all keys that a shard can have, so that none needs a check.
func (a access) covers(d dataShard, right func(auth.Identity, []byte, []byte) error) bool {
	if a.users.Admin(a.id) == nil {
		return true
	}
	owned := d.Shape().Owned
	if len(owned) == 0 {
		return false
	}
	// The users' keys come after all other positions.
	last := owned[len(owned)-1]
	span := keys.Span{Start: []byte{0}}
	if bytes.Compare(last.Start, keys.Position(span.Start)) > 0 {
		span.Start = keys.AtPosition(last.Start)
	}
	if len(last.End) > 0 {
		span.End = keys.AtPosition(last.End)
	}
	return right(a.id, span.Start, span.RangeEnd()) == nil
}

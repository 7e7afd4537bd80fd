package keyspace

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
)

// Users returns the auth state that this node knows.
func (g *Gate) Users(ctx context.Context) (*auth.State, error) { return g.users.Users(ctx) }

// IsCurrent reports whether this node knows of no change after an auth state.
func (g *Gate) IsCurrent(users *auth.State) bool { return users.Epoch >= g.users.KnownAuthEpoch() }

// ChangeUsers proposes a change of users or roles. The system shard checks the caller's permissions at apply.
func (g *Gate) ChangeUsers(ctx context.Context, r *pb.InternalRaftRequest) error {
	_, err := checked(ctx, g, needNothing, func(ctx context.Context) (none struct{}, _ error) {
		id := auth.From(ctx)
		r.Header = nil
		if err := g.rules.EntrySize(id, r); err != nil {
			return none, err
		}
		// The system shard learns only the user's name, so this node must know whether the token was revoked.
		if id.Known {
			if _, _, err := g.identifyNewest(ctx); err != nil {
				return none, err
			}
		}
		r.Header = &pb.RequestHeader{Username: id.User, AuthRevision: id.Revision}
		began := time.Now()
		err := g.users.ChangeUsers(ctx, r)
		g.times.since(began, changeOf(r), err)
		return none, err
	})
	return err
}

// ReadUsers builds a response from the auth state after a read barrier. r is used only to check the request's size.
func ReadUsers[Response any](
	ctx context.Context, g *Gate, r *pb.InternalRaftRequest, respond func(*auth.State, auth.Identity) (Response, error),
) (Response, error) {
	return checked(ctx, g, needNothing, func(ctx context.Context) (none Response, err error) {
		if err := g.rules.EntrySize(auth.From(ctx), r); err != nil {
			return none, err
		}
		users, id, err := g.identifyNewest(ctx)
		if err != nil {
			return none, err
		}
		return respond(users, id)
	})
}

// Login issues a token. verify checks the user's password against the newest auth state, and returns that state's revision.
// Login starts over if the state changes before the token is issued.
func (g *Gate) Login(ctx context.Context, user string, verify func(*auth.State) (revision uint64, _ error)) (token string, _ error) {
	for {
		users, err := g.users.ConfirmUsers(ctx)
		if err != nil {
			return "", err
		}
		revision, err := verify(users)
		if err != nil {
			return "", err
		}
		if token, err = g.tokens.Issue(ctx, user, revision, g.timedLogin); err != nil {
			return "", err
		}
		now, err := g.users.Users(ctx)
		if err != nil {
			return "", err
		}
		if now.Revision == revision {
			return token, nil
		}
	}
}

// timedLogin issues a simple token and records the latency.
func (g *Gate) timedLogin(ctx context.Context, user, prefix string) (string, error) {
	return timed(ctx, g.times, "Authenticate", user, func(ctx context.Context, user string) (string, error) {
		return g.users.Login(ctx, user, prefix)
	})
}

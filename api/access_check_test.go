package api

import (
	"context"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/keyspace"
)

// countedUsers counts the calls that can cost a real node a message to a leader.
type countedUsers struct {
	keyspace.Auth

	calls atomic.Int64
}

func (c *countedUsers) Users(ctx context.Context) (*auth.State, error) {
	c.calls.Add(1)
	return c.Auth.Users(ctx)
}

func (c *countedUsers) ConfirmUnchanged(ctx context.Context, users *auth.State) error {
	c.calls.Add(1)
	return c.Auth.ConfirmUnchanged(ctx, users)
}

func (c *countedUsers) ConfirmUsers(ctx context.Context) (*auth.State, error) {
	c.calls.Add(1)
	return c.Auth.ConfirmUsers(ctx)
}

// changeBelow changes users or roles without passing the services.
func (r *running) changeBelow(t *testing.T, changes ...*pb.InternalRaftRequest) {
	t.Helper()
	for _, change := range changes {
		change.Header = &pb.RequestHeader{Username: auth.Root}
		check(t, r.ChangeUsers(t.Context(), change))
	}
}

// readerOf enables auth, and returns the context of the user u, who has a role for each key.
func (r *running) readerOf(t *testing.T, keys ...string) context.Context {
	t.Helper()
	r.enableUsers(t)
	for _, key := range keys {
		r.changeBelow(t,
			&pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: key}},
			&pb.InternalRaftRequest{AuthRoleGrantPermission: &pb.AuthRoleGrantPermissionRequest{Name: key, Perm: &authpb.Permission{Key: []byte(key)}}},
			&pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "u", Role: key}},
		)
	}
	return metadata.AppendToOutgoingContext(t.Context(), "token", r.token(t, "u"))
}

func revocation(role string) *pb.InternalRaftRequest {
	return &pb.InternalRaftRequest{AuthUserRevokeRole: &pb.AuthUserRevokeRoleRequest{Name: "u", Role: role}}
}

func (r *running) watcherOf(ctx context.Context, t *testing.T) *watcher {
	t.Helper()
	stream, err := r.watch.Watch(ctx)
	check(t, err)
	return &watcher{t, stream}
}

func (w *watcher) wantForbidden() {
	w.Helper()
	resp, err := w.stream.Recv()
	if err == nil {
		w.Fatalf("a response after the permission has ended: %v", resp)
	}
	wantStatus(w.T, err, codes.Unavailable, apierr.Text(apierr.ErrWatchesForbidden))
}

func TestOnlyForbiddenWatchesAreCanceled(t *testing.T) {
	r := start(t, nil)
	w := r.watcherOf(r.readerOf(t, "k", "other"), t)
	w.create(&pb.WatchCreateRequest{Key: []byte("other")}, 0, 1)
	w.create(&pb.WatchCreateRequest{Key: []byte("k")}, 1, 1)

	r.changeBelow(t, revocation("other"))
	w.want(&pb.WatchResponse{
		Header: header(1), WatchId: 0, Canceled: true, CancelReason: "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
	})
	r.putBelow(t)
	w.want(events(1, 2, putEvent("k", "v", 2, 2, 1)))

	r.changeBelow(t, revocation("k"))
	_ = w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{}}) // the stream may have ended
	w.wantForbidden()
}

// The stream checks its first watch against the change while the second one is still being authorized.
func TestChangeDuringTheCreationOfAWatch(t *testing.T) {
	r := start(t, nil)
	w := r.watcherOf(r.readerOf(t, "k", "other"), t)
	w.create(&pb.WatchCreateRequest{Key: []byte("k")}, 0, 1)
	proving := make(chan struct{})
	r.set(func() {
		r.proving = func(context.Context, *auth.State) error {
			proving <- struct{}{}
			<-proving
			return nil
		}
	})
	w.request(&pb.WatchCreateRequest{Key: []byte("other")})
	<-proving
	r.changeBelow(t, revocation("other"))
	r.putBelow(t)
	w.want(events(0, 2, putEvent("k", "v", 2, 2, 1)))
	close(proving)

	w.want(&pb.WatchResponse{Header: header(2), WatchId: 1, Created: true})
	if resp := w.recv(); resp.GetWatchId() != 1 || !resp.GetCanceled() {
		t.Errorf("got %v, want the cancellation of the new watch", resp)
	}
}

func TestAuthChangeCostsTheSameForAnyNumberOfWatches(t *testing.T) {
	users := new(countedUsers)
	r := start(t, func(c *setup) {
		users.Auth = c.Auth
		c.Auth = users
	})
	ctx := r.readerOf(t, "k")
	watchers := make([]*watcher, 4000)
	for i := range watchers {
		watchers[i] = r.watcherOf(ctx, t)
		watchers[i].request(&pb.WatchCreateRequest{Key: []byte("k")})
	}
	for _, w := range watchers {
		w.recv()
	}

	users.calls.Store(0)
	r.changeBelow(t, &pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "unrelated"}})
	r.putBelow(t)
	for _, w := range watchers {
		if resp := w.recv(); len(resp.GetEvents()) != 1 {
			t.Fatalf("after an unrelated change: %v", resp)
		}
	}
	r.changeBelow(t, revocation("k"))
	r.putBelow(t)
	for _, w := range watchers {
		w.wantForbidden()
	}
	if calls := users.calls.Load(); calls != 2 {
		t.Errorf("two changes cost %d calls", calls)
	}
}

package api

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// laggingUsers shows auth as disabled until it has caught up with the node below.
type laggingUsers struct {
	keyspace.Auth

	// leaderless makes every confirmation fail, and learned ends the lag.
	leaderless, learned atomic.Bool
	// paused blocks every confirmation.
	paused atomic.Bool
}

func startLagging(t *testing.T) (*running, *laggingUsers) {
	t.Helper()
	lagging := new(laggingUsers)
	return start(t, func(c *setup) { lagging.Auth, c.Auth = c.Auth, lagging }), lagging
}

func (l *laggingUsers) Users(ctx context.Context) (*auth.State, error) {
	if l.learned.Load() {
		return l.Auth.Users(ctx)
	}
	return auth.New(), nil
}

func (l *laggingUsers) ConfirmUnchanged(ctx context.Context, users *auth.State) error {
	if known, _ := l.Users(ctx); known.Epoch > users.Epoch {
		return router.ErrOutdated
	}
	return nil
}

func (l *laggingUsers) ConfirmAuthDisabled(ctx context.Context, users *auth.State) (proved bool, err error) {
	if l.paused.Load() {
		<-ctx.Done()
		return false, ctx.Err()
	}
	if l.leaderless.Load() {
		return false, l.ConfirmUnchanged(ctx, users)
	}
	if newest, _ := l.Auth.Users(ctx); newest.Epoch > users.Epoch {
		return false, router.ErrOutdated
	}
	return true, nil
}

func (l *laggingUsers) KnownAuthEpoch() uint64 {
	users, _ := l.Users(context.Background())
	return users.Epoch
}

func (l *laggingUsers) ConfirmUsers(ctx context.Context) (*auth.State, error) {
	l.learned.Store(true)
	return l.Users(ctx)
}

func (r *running) anonymousWatcher(t *testing.T) *watcher {
	t.Helper()
	return r.watcherOf(t.Context(), t)
}

// putBelow writes k without passing the services.
func (r *running) putBelow(t *testing.T) {
	t.Helper()
	_, err := r.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: []byte("v")})
	check(t, err)
}

func (r *running) compactAnonymously(ctx context.Context) error {
	_, err := r.kv.Compact(ctx, &pb.CompactionRequest{Revision: 1})
	return err
}

func (r *running) addMemberAnonymously(ctx context.Context) error {
	_, err := r.cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}})
	return err
}

func TestLaggingNodeRefusesAnAnonymousWatch(t *testing.T) {
	r, _ := startLagging(t)
	r.enableUsersByHash(t)
	w := r.anonymousWatcher(t)
	w.request(&pb.WatchCreateRequest{Key: []byte("k")})
	if resp := w.recv(); !resp.GetCanceled() || !strings.Contains(resp.GetCancelReason(), "user name is empty") {
		t.Errorf("an anonymous watch: %v", resp)
	}
}

func TestLaggingNodeRefusesAnonymousRootCalls(t *testing.T) {
	for name, call := range map[string]func(*running) error{
		"compact":    func(r *running) error { return r.compactAnonymously(t.Context()) },
		"member add": func(r *running) error { return r.addMemberAnonymously(t.Context()) },
		"snapshot": func(r *running) error {
			stream, err := r.maintenance.Snapshot(t.Context(), &pb.SnapshotRequest{})
			check(t, err)
			_, err = stream.Recv()
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, _ := startLagging(t)
			r.enableUsersByHash(t)
			wantStatus(t, call(r), codes.InvalidArgument, "etcdserver: user name is empty")
		})
	}
}

// As in etcd, a node without a leader creates watches while auth is disabled. It cannot know that auth still is.
func TestUnprovedWatchEndsWhenAuthIsEnabled(t *testing.T) {
	r, lagging := startLagging(t)
	lagging.leaderless.Store(true)
	w := r.anonymousWatcher(t)
	w.create(&pb.WatchCreateRequest{Key: []byte("k")}, 0, 1)
	r.putBelow(t)
	w.want(events(0, 2, putEvent("k", "v", 2, 2, 1)))

	r.enableUsersByHash(t)
	lagging.learned.Store(true)
	r.putBelow(t)
	w.wantForbidden()
}

func TestFurtherWatchesWaitForNoLeader(t *testing.T) {
	for name, paused := range map[string]bool{"no leader responds": true, "a leader objects": false} {
		t.Run(name, func(t *testing.T) {
			r, lagging := startLagging(t)
			w := r.anonymousWatcher(t)
			w.create(&pb.WatchCreateRequest{Key: []byte("other")}, 0, 1)
			r.enableUsersByHash(t)
			lagging.paused.Store(paused)
			w.create(&pb.WatchCreateRequest{Key: []byte("k")}, 1, 1)
			lagging.learned.Store(true)
			r.putBelow(t)
			w.wantForbidden()
		})
	}
}

func TestProvedWatchEndsWhenAuthIsEnabled(t *testing.T) {
	r, lagging := startLagging(t)
	w := r.anonymousWatcher(t)
	w.create(&pb.WatchCreateRequest{Key: []byte("k")}, 0, 1)
	r.enableUsersByHash(t)
	lagging.learned.Store(true)
	r.putBelow(t)
	w.wantForbidden()
}

// A change waits for a quorum, which may return only after the node has given up confirming that auth is disabled.
func TestChangesDoNotAssumeThatAuthIsDisabled(t *testing.T) {
	for name, call := range map[string]func(*running) error{
		"compact":    func(r *running) error { return r.compactAnonymously(t.Context()) },
		"member add": func(r *running) error { return r.addMemberAnonymously(t.Context()) },
		"member remove": func(r *running) error {
			_, err := r.cluster.MemberRemove(t.Context(), &pb.MemberRemoveRequest{ID: 7})
			return err
		},
		"alarm": func(r *running) error {
			_, err := r.maintenance.Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, lagging := startLagging(t)
			lagging.leaderless.Store(true)
			r.enableUsersByHash(t)
			wantStatus(t, call(r), codes.InvalidArgument, "etcdserver: user name is empty")
		})
	}
}

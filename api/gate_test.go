package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/auth/logins"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// enableUsers adds root and u, with their names as passwords, and enables auth.
func (r *running) enableUsers(tb testing.TB) {
	tb.Helper()
	for _, name := range []string{"root", "u"} {
		_, err := r.auth.UserAdd(tb.Context(), &pb.AuthUserAddRequest{Name: name, Password: name})
		check(tb, err)
	}
	_, err := r.auth.UserGrantRole(tb.Context(), &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	check(tb, err)
	_, err = r.auth.AuthEnable(tb.Context(), &pb.AuthEnableRequest{})
	check(tb, err)
}

// token returns a token of a user whose password is the name.
func (r *running) token(tb testing.TB, user string) string {
	tb.Helper()
	resp, err := r.auth.Authenticate(tb.Context(), &pb.AuthenticateRequest{Name: user, Password: user})
	check(tb, err)
	return resp.GetToken()
}

func certificate(name string) []*x509.Certificate {
	return []*x509.Certificate{{Subject: pkix.Name{CommonName: name}}}
}

func withCertificates(ctx context.Context, chains ...[]*x509.Certificate) context.Context {
	return peer.NewContext(ctx, &peer.Peer{AuthInfo: credentials.TLSInfo{State: tls.ConnectionState{VerifiedChains: chains}}})
}

func TestWhoCalls(t *testing.T) {
	r := start(t, nil)
	r.enableUsers(t)
	token := r.token(t, "u")
	g := r.config(t, func(c *setup) { c.CertificateUsers = true }).Keyspace.Gate
	with := func(pairs ...string) context.Context {
		return metadata.NewIncomingContext(t.Context(), metadata.Pairs(pairs...))
	}
	u := auth.Identity{User: "u", Revision: r.users.Revision, Known: true}
	cn := auth.Identity{User: "cn", Revision: r.users.Revision, Known: true}
	nobody := auth.Identity{}
	for _, tc := range []struct {
		name string
		ctx  context.Context
		want auth.Identity
		err  error
	}{
		{"nothing", t.Context(), nobody, nil},
		{"other metadata", with("other", token), nobody, nil},
		{"token", with("token", token), u, nil},
		{"token of a bearer", with("token", "Bearer "+token), u, nil},
		{"authorization", with("authorization", token), u, nil},
		{"authorization of a bearer", with("authorization", "Bearer "+token), u, nil},
		{"the first of two tokens", with("token", token, "token", "x"), u, nil},
		{"token before authorization", with("authorization", "x", "token", token), u, nil},
		{"bad token before authorization", with("authorization", token, "token", "x"), nobody, auth.ErrInvalidToken},
		{"bad token", with("token", "x"), nobody, auth.ErrInvalidToken},
		{"empty token", with("token", ""), nobody, auth.ErrInvalidToken},
		{"bearer in small letters", with("authorization", "bearer "+token), nobody, auth.ErrInvalidToken},
		{"certificate", withCertificates(with(), certificate("cn")), cn, nil},
		{"first certificate", withCertificates(with(), nil, certificate("cn"), certificate("x")), cn, nil},
		{"certificate without a name", withCertificates(with(), certificate("")), auth.Identity{Revision: u.Revision, Known: true}, nil},
		{"no verified certificate", withCertificates(with()), nobody, nil},
		{"certificate of the gateway", withCertificates(with("grpcgateway-accept", "x"), certificate("cn")), nobody, nil},
		{"token over certificate", withCertificates(with("token", token), certificate("cn")), u, nil},
		{"bad token over certificate", withCertificates(with("token", "x"), certificate("cn")), nobody, auth.ErrInvalidToken},
		{"connection without TLS", peer.NewContext(with(), &peer.Peer{}), nobody, nil},
	} {
		_, got, err := g.Identify(tc.ctx)
		if got != tc.want || !errors.Is(err, tc.err) {
			t.Errorf("%s: %+v, %v", tc.name, got, err)
		}
	}
	g = r.config(t).Keyspace.Gate
	if _, got, err := g.Identify(withCertificates(with(), certificate("cn"))); got != nobody || err != nil {
		t.Errorf("a certificate where none are asked for: %+v, %v", got, err)
	}
	// While auth is disabled, an invalid token is ignored.
	r.set(func() { off := *r.users; off.Enabled = false; r.users = &off })
	if _, got, err := g.Identify(with("token", "x")); got != nobody || err != nil {
		t.Errorf("a bad token while nothing is checked: %+v, %v", got, err)
	}
}

// If the auth state changes during a call, the call is authenticated again and retried a few times. A signed token with an
// old auth revision cannot become valid, so it is not retried.
func TestOutdatedCallsAreMadeAgain(t *testing.T) {
	n := newNode(t)
	unsigned := auth.Identity{User: "u", Known: true}
	signed := auth.Identity{User: "u", Revision: 1, Known: true, Signed: true}
	for _, tc := range []struct {
		name  string
		id    auth.Identity
		errs  []error
		calls int
		code  codes.Code
	}{
		{"done at once", unsigned, nil, 1, codes.OK},
		{"outdated once", unsigned, []error{router.ErrOutdated}, 2, codes.OK},
		{"outdated again", signed, []error{router.ErrOutdated, router.ErrOutdated}, 3, codes.OK},
		{"old once", unsigned, []error{auth.ErrOldRevision}, 2, codes.OK},
		{"old by its signature", signed, []error{auth.ErrOldRevision}, 1, codes.InvalidArgument},
		{"denied", unsigned, []error{auth.ErrPermissionDenied}, 1, codes.PermissionDenied},
		{"outdated for ever", unsigned, []error{router.ErrOutdated, router.ErrOutdated, router.ErrOutdated, router.ErrOutdated, nil}, 4, codes.InvalidArgument},
	} {
		g := n.config(t, func(c *setup) { c.Tokens = fixedTokens{id: tc.id} }).Keyspace.Gate
		n.set(func() { n.users = &auth.State{Enabled: true, Revision: 1} })
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("token", "x"))
		calls := 0
		_, err := keyspace.ReadUsers(ctx, g, &pb.InternalRaftRequest{}, func(_ *auth.State, got auth.Identity) (int, error) {
			calls++
			if got != tc.id {
				t.Errorf("%s: call %d is %+v's", tc.name, calls, got)
			}
			if calls > len(tc.errs) {
				return 0, nil
			}
			return 0, tc.errs[calls-1]
		})
		if calls != tc.calls || status.Code(apierr.Status(err)) != tc.code {
			t.Errorf("%s: %d calls, %v", tc.name, calls, err)
		}
	}
}

// fixedTokens accepts every token.
type fixedTokens struct {
	auth.Simple
	id auth.Identity
}

func (f fixedTokens) Identify(string, uint64) (auth.Identity, bool) { return f.id, true }

// Only password hashes reach the Raft log, and none for a user without a password.
func TestPasswordsAreHashedFirst(t *testing.T) {
	r := start(t, nil)
	var seen []*pb.InternalRaftRequest
	r.changed = func(req *pb.InternalRaftRequest) { seen = append(seen, req) }
	ctx := t.Context()
	_, err := r.auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "u", Password: "secret", HashedPassword: "ignored"})
	check(t, err)
	_, err = r.auth.UserAdd(ctx, &pb.AuthUserAddRequest{
		Name: "cert", Password: "secret", Options: &authpb.UserAddOptions{NoPassword: true},
	})
	check(t, err)
	_, err = r.auth.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "secret"})
	check(t, err)
	if len(seen) != 3 {
		t.Fatalf("%d changes", len(seen))
	}
	for _, req := range seen {
		if text := req.String(); strings.Contains(text, "secret") || strings.Contains(text, "ignored") {
			t.Errorf("the log gets %s", text)
		}
	}
	_, err = r.auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "v", Password: strings.Repeat("p", 73)})
	wantStatus(t, err, codes.Unknown, "bcrypt: password length exceeds 72 bytes")
}

// A password is not hashed for those who may not set one.
func TestNoHashForStrangers(t *testing.T) {
	r := start(t, func(c *setup) { c.BcryptCost = auth.MaxCost })
	r.enableUsersByHash(t)
	for _, ctx := range []context.Context{
		t.Context(), metadata.AppendToOutgoingContext(t.Context(), "token", "x"),
	} {
		_, err := r.auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "v", Password: "p"})
		if code := status.Code(err); code != codes.InvalidArgument && code != codes.Unauthenticated {
			t.Errorf("a stranger adds a user: %v", err)
		}
	}
}

// enableUsersByHash is enableUsers without hashing here.
func (r *running) enableUsersByHash(tb testing.TB) {
	tb.Helper()
	r.set(func() {
		next, _, err := r.users.Apply(&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: "root"}})
		check(tb, err)
		next, _, err = next.Apply(&pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}})
		check(tb, err)
		r.users, _, err = next.Apply(&pb.InternalRaftRequest{AuthEnable: &pb.AuthEnableRequest{}})
		check(tb, err)
	})
}

// The password must still be valid when the token is issued.
func TestPasswordChangesUnderALogin(t *testing.T) {
	r := start(t, nil)
	r.enableUsers(t)
	changed := false
	r.loggingIn = func() {
		if changed {
			return
		}
		changed = true
		hash, err := auth.Hash("other", auth.MinCost)
		check(t, err)
		check(t, r.ChangeUsers(t.Context(), &pb.InternalRaftRequest{
			Header:                 &pb.RequestHeader{Username: "root"},
			AuthUserChangePassword: &pb.AuthUserChangePasswordRequest{Name: "u", HashedPassword: hash},
		}))
	}
	_, err := r.auth.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "u", Password: "u"})
	wantStatus(t, err, codes.InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
	if !changed {
		t.Error("nothing changed under the login")
	}
}

// grantRead gives u the right to read a key by the role r, and returns the users with and
// without it.
func (r *running) grantRead(t *testing.T, key string) (with, without *auth.State) {
	t.Helper()
	r.set(func() {
		apply := func(s *auth.State, req *pb.InternalRaftRequest) *auth.State {
			req.Header = &pb.RequestHeader{Username: "root"}
			next, _, err := s.Apply(req)
			check(t, err)
			return next
		}
		without = apply(r.users, &pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "r"}})
		without = apply(without, &pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "u", Role: "r"}})
		p := &authpb.Permission{PermType: authpb.Permission_READ, Key: []byte(key)}
		with = apply(without, &pb.InternalRaftRequest{AuthRoleGrantPermission: &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: p}})
		without = apply(with, &pb.InternalRaftRequest{AuthRoleRevokePermission: &pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte(key)}})
		r.users = with
	})
	return with, without
}

// lags makes the node see the newest auth state only after a read barrier.
func (r *running) lags(newest *auth.State) {
	r.set(func() {
		r.proving = func(_ context.Context, users *auth.State) error {
			if users != newest {
				return router.ErrOutdated
			}
			return nil
		}
		r.confirming = func() { r.set(func() { r.users = newest }) }
	})
}

// A node that has not applied a login yet catches up before it rejects the token.
func TestTokenOfALoginAtAnotherNode(t *testing.T) {
	n := newNode(t)
	behind := &auth.State{Enabled: true, Revision: 1, Users: map[string]*auth.User{"u": {Name: "u"}}}
	newest, token, err := behind.Login("u", "letters")
	check(t, err)
	barriers := 0
	n.users, n.confirming = behind, func() {
		barriers++
		n.users = newest
		n.tokens.Add(logins.Record{Number: newest.Logins, User: "u", Digest: logins.Digest("letters")})
	}
	g := n.config(t).Keyspace.Gate
	identify := func(token string) (auth.Identity, error) {
		_, id, err := g.Identify(metadata.NewIncomingContext(t.Context(), metadata.Pairs("token", token)))
		return id, err
	}
	if id, err := identify(token); err != nil || id.User != "u" {
		t.Errorf("a new token: %+v, %v", id, err)
	}
	// Only a token that claims a later login needs a leader to be rejected.
	for token, want := range map[string]int{"x": 0, "other.1": 0, "other.2": 1} {
		barriers = 0
		if _, err := identify(token); !errors.Is(err, auth.ErrInvalidToken) || barriers != want {
			t.Errorf("%s: %v after %d read barriers, want %d", token, err, barriers, want)
		}
	}
	n.unconfirmed = raft.ErrTimeout
	if _, err := identify("other.2"); !errors.Is(err, raft.ErrTimeout) {
		t.Errorf("without a leader: %v", err)
	}
}

// A node that has not applied the revocation of a permission still denies the watch.
func TestWatchByALostRight(t *testing.T) {
	r := start(t, nil)
	r.enableUsers(t)
	_, without := r.grantRead(t, "k")
	ctx := metadata.AppendToOutgoingContext(t.Context(), "token", r.token(t, "u"))
	r.lags(without)
	stream, err := r.watch.Watch(ctx)
	check(t, err)
	w := &watcher{t, stream}
	w.request(&pb.WatchCreateRequest{Key: []byte("k")})
	if resp := w.recv(); !resp.GetCanceled() || !strings.Contains(resp.GetCancelReason(), "permission denied") {
		t.Errorf("a watch by a lost right: %v", resp)
	}
}

// While a watch awaits authorization, events are sent and further requests wait. A timeout ends the stream, so that the
// client tries another node.
func TestWatchWithoutAProof(t *testing.T) {
	r := start(t, nil)
	r.enableUsers(t)
	r.grantRead(t, "k")
	ctx := metadata.AppendToOutgoingContext(t.Context(), "token", r.token(t, "u"))
	stream, err := r.watch.Watch(ctx)
	check(t, err)
	w := &watcher{t, stream}
	w.create(&pb.WatchCreateRequest{Key: []byte("k")}, 0, 1)
	answers := make(chan error)
	answer := func(err error) {
		t.Helper()
		select {
		case answers <- err:
		case <-time.After(time.Minute):
			t.Fatal("nothing was to be proved")
		}
	}
	r.set(func() { r.proving = func(context.Context, *auth.State) error { return <-answers } })
	w.request(&pb.WatchCreateRequest{Key: []byte("k")})
	w.request(&pb.WatchCancelRequest{WatchId: 1})
	_, err = r.kv.Put(metadata.AppendToOutgoingContext(t.Context(), "token", r.token(t, "root")), &pb.PutRequest{Key: []byte("k"), Value: []byte("v")})
	check(t, err)
	w.want(events(0, 2, putEvent("k", "v", 2, 2, 1)))
	answer(nil)
	w.want(&pb.WatchResponse{Header: header(2), WatchId: 1, Created: true})
	w.want(&pb.WatchResponse{Header: header(2), WatchId: 1, Canceled: true})
	w.request(&pb.WatchCreateRequest{Key: []byte("k")})
	answer(raft.ErrTimeout)
	_, err = w.stream.Recv()
	wantStatus(t, err, codes.Unavailable, "etcdserver: request timed out")
}

// A user who loses the root role during a backup does not receive it, because it may contain later writes.
func TestRootLostUnderABackup(t *testing.T) {
	r := start(t, nil)
	r.enableUsers(t)
	root := metadata.AppendToOutgoingContext(t.Context(), "token", r.token(t, "root"))
	lost := *r.users
	u := *lost.Users["root"]
	u.Roles = nil
	lost.Users = map[string]*auth.User{"root": &u}
	r.set(func() {
		r.proving = func(context.Context, *auth.State) error {
			r.lags(&lost)
			return nil
		}
	})
	stream, err := r.maintenance.Snapshot(root, &pb.SnapshotRequest{})
	check(t, err)
	if _, err = stream.Recv(); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a backup for who was root when it was begun: %v", err)
	}
}

// A node that knows its auth state to be outdated, and cannot catch up, authorizes nothing.
func TestRootKnownToBeOutdated(t *testing.T) {
	r := start(t, nil)
	r.enableUsers(t)
	root := metadata.AppendToOutgoingContext(t.Context(), "token", r.token(t, "root"))
	r.set(func() {
		r.proving = func(context.Context, *auth.State) error { return router.ErrOutdated }
		r.unconfirmed = raft.ErrTimeout
	})
	stream, err := r.maintenance.Snapshot(root, &pb.SnapshotRequest{})
	check(t, err)
	_, err = stream.Recv()
	wantStatus(t, err, codes.Unavailable, "etcdserver: request timed out")
}

// A revoked root role is unusable, even at a lagging node. Without a leader, a node uses its local auth state.
func TestRootIsProved(t *testing.T) {
	r := start(t, nil)
	r.enableUsers(t)
	root := metadata.AppendToOutgoingContext(t.Context(), "token", r.token(t, "root"))
	calls := map[string]func() error{
		"snapshot": func() error {
			stream, err := r.maintenance.Snapshot(root, &pb.SnapshotRequest{})
			check(t, err)
			_, err = stream.Recv()
			return err
		},
		"hash": func() error { _, err := r.maintenance.Hash(root, &pb.HashRequest{}); return err },
		"hash of keys": func() error {
			_, err := r.maintenance.HashKV(root, &pb.HashKVRequest{})
			return err
		},
		"defragmentation": func() error { _, err := r.maintenance.Defragment(root, &pb.DefragmentRequest{}); return err },
		"alarm": func() error {
			_, err := r.maintenance.Alarm(root, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE})
			return err
		},
		"compaction": func() error { _, err := r.kv.Compact(root, &pb.CompactionRequest{Revision: 1}); return err },
	}
	for name, call := range calls {
		r.set(func() { r.proving = func(context.Context, *auth.State) error { return raft.ErrTimeout } })
		if err := call(); (err != nil) != (name == "compaction") {
			t.Errorf("%s without a leader: %v", name, err)
		}
	}
	before := r.users
	lost := *before
	u := *lost.Users["root"]
	u.Roles = nil
	lost.Users = map[string]*auth.User{"root": &u}
	r.lags(&lost)
	for name, call := range calls {
		r.set(func() { r.users = before })
		if err := call(); status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s by who was root: %v", name, err)
		}
	}
}

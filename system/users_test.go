package system

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/auth/logins"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// send runs one command in a batch of its own.
func (s *system) send(k kind, payload []byte) (result any, rejected error) {
	s.t.Helper()
	b := s.db.NewBatch()
	r := s.m.Apply(b)
	result, rejected, failed := r.Command(raft.Command{Kind: raft.Kind(k), Payload: payload}, true)
	if failed != nil {
		s.t.Fatal(failed)
	}
	if err := errors.Join(r.Finish(), b.Commit(pebble.NoSync)); err != nil {
		s.t.Fatal(err)
	}
	r.Publish()
	return result, rejected
}

// changeUsers sends a change as root.
func (s *system) changeUsers(r *pb.InternalRaftRequest) error {
	s.t.Helper()
	r.Header = &pb.RequestHeader{Username: auth.Root}
	payload, err := proto.Marshal(r)
	if err != nil {
		s.t.Fatal(err)
	}
	_, rejected := s.send(kindUsers, payload)
	return rejected
}

func (s *system) login(user, prefix string) (string, error) {
	s.t.Helper()
	payload, err := json.Marshal(login{user, prefix})
	if err != nil {
		s.t.Fatal(err)
	}
	result, rejected := s.send(kindLogin, payload)
	token, _ := result.(string)
	return token, rejected
}

// mustChange sends changes that must succeed, and checks that each is in Pebble.
func (s *system) mustChange(requests ...*pb.InternalRaftRequest) {
	s.t.Helper()
	for _, r := range requests {
		if err := s.changeUsers(r); err != nil {
			s.t.Fatalf("%v: %v", r, err)
		}
		s.reloaded()
	}
}

func TestUsersAreRecorded(t *testing.T) {
	s := newSystem(t)
	s.apply(kindBootstrap, cluster(10))
	if rev := s.m.State().Auth.Revision; rev != 1 {
		t.Errorf("revision %d of a system without users", rev)
	}
	s.mustChange(
		&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: "root"}},
		&pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
		&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: "u", Options: &authpb.UserAddOptions{NoPassword: true}}},
		&pb.InternalRaftRequest{AuthUserAdd: &pb.AuthUserAddRequest{Name: "v"}},
		&pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "r"}},
		&pb.InternalRaftRequest{AuthRoleGrantPermission: &pb.AuthRoleGrantPermissionRequest{
			Name: "r", Perm: &authpb.Permission{PermType: authpb.Permission_WRITE, Key: []byte("\xff\x00"), RangeEnd: []byte{0}},
		}},
		&pb.InternalRaftRequest{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "v", Role: "r"}},
		&pb.InternalRaftRequest{AuthEnable: &pb.AuthEnableRequest{}},
		&pb.InternalRaftRequest{AuthUserDelete: &pb.AuthUserDeleteRequest{Name: "u"}},
	)
	got := s.m.State().Auth
	if !got.Enabled || got.Revision != 9 || len(got.Users) != 2 || len(got.Roles) != 1 {
		t.Errorf("%+v, users %v, roles %v", got.Settings, got.Users, got.Roles)
	}
	// What was read back grants what was granted.
	v := auth.Identity{User: "v", Revision: got.Revision, Known: true}
	if err := got.Write(v, []byte("\xff\x00\x00"), nil); err != nil {
		t.Errorf("right to a range: %v", err)
	}
	s.mustChange(&pb.InternalRaftRequest{AuthRoleDelete: &pb.AuthRoleDeleteRequest{Role: "r"}})
	if got := s.m.State().Auth; len(got.Roles) != 0 || len(got.Users["v"].Roles) != 0 {
		t.Errorf("roles %v, v has %v", got.Roles, got.Users["v"].Roles)
	}
}

func TestRejectedChangeOfUsers(t *testing.T) {
	s := newSystem(t)
	before := s.m.State()
	if err := s.changeUsers(&pb.InternalRaftRequest{AuthUserDelete: &pb.AuthUserDeleteRequest{Name: "u"}}); !errors.Is(err, auth.ErrUserNotFound) {
		t.Errorf("deleting nobody: %v", err)
	}
	if _, err := s.login("u", "x"); !errors.Is(err, auth.ErrNotEnabled) {
		t.Errorf("login: %v", err)
	}
	if s.m.State() != before {
		t.Error("a rejected change made another state")
	}
}

// An old log's logins must still be counted, or replicas would number the stored tokens differently.
func TestOldLoginsAreCounted(t *testing.T) {
	s := newSystem(t)
	s.mustChange(enableAuth()...)
	s.m.Tokens().Open(time.Hour)
	if token, err := s.login("u", "abc"); err != nil || token != "abc.1" {
		t.Errorf("first token %q, %v", token, err)
	}
	s.reloaded()
	if _, err := s.login("nobody", "abc"); !errors.Is(err, auth.ErrFailed) {
		t.Errorf("login of an unknown user: %v", err)
	}
	if suffix := s.result(kindStoredLogin, storedLogin{User: "u", Digest: logins.Digest("abc")}); suffix != ".2" {
		t.Errorf("the stored token ends in %q, want .2", suffix)
	}
	if _, ok := s.m.Tokens().Use("abc.1"); ok {
		t.Error("the token of an old login is valid")
	}
}

// unpublished applies and commits a command. It returns the run, which has yet to be published.
func (s *system) unpublished(k kind, payload []byte) raft.Run {
	s.t.Helper()
	b := s.db.NewBatch()
	r := s.m.Apply(b)
	_, rejected, failed := r.Command(raft.Command{Kind: raft.Kind(k), Payload: payload}, true)
	if err := errors.Join(rejected, failed, r.Finish(), b.Commit(pebble.NoSync)); err != nil {
		s.t.Fatal(err)
	}
	return r
}

// A request that sees a new password must find the user's tokens revoked, whether the node has
// applied the change from its log or loaded it with a snapshot.
func TestTokensEndBeforeTheChangeIsSeen(t *testing.T) {
	change, err := proto.Marshal(&pb.InternalRaftRequest{
		Header:                 &pb.RequestHeader{Username: auth.Root},
		AuthUserChangePassword: &pb.AuthUserChangePasswordRequest{Name: "u", HashedPassword: "b3RoZXI="},
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, snapshot := range []bool{false, true} {
		s := newSystem(t)
		s.mustChange(enableAuth()...)
		s.m.Tokens().Open(time.Hour)
		s.result(kindStoredLogin, storedLogin{User: "u", Digest: logins.Digest("abc")})
		before := s.m.State().Auth.Revision
		check := func(when string, wantValid, wantChanged bool) {
			t.Helper()
			_, valid := s.m.Tokens().Use("abc.1")
			if changed := s.m.State().Auth.Revision != before; valid != wantValid || changed != wantChanged {
				t.Errorf("snapshot %t, %s: the token is valid: %t, the change is visible: %t", snapshot, when, valid, changed)
			}
		}
		check("before the change", true, false)
		if snapshot {
			other, err := Open(s.db, s.m.prefix)
			if err != nil {
				t.Fatal(err)
			}
			(&system{t: t, db: s.db, m: other}).unpublished(kindUsers, change)
			if err := s.m.Reload(); err != nil {
				t.Fatal(err)
			}
		} else {
			r := s.unpublished(kindUsers, change)
			check("before Publish", false, false)
			r.Publish()
		}
		check("after the change", false, true)
	}
}

// A command that was damaged stops the replica.
func TestMalformedChangeOfUsers(t *testing.T) {
	s := newSystem(t)
	for _, k := range []kind{kindUsers, kindLogin} {
		_, _, failed := s.m.Apply(s.db.NewBatch()).Command(raft.Command{Kind: raft.Kind(k), Payload: []byte("{")}, true)
		if failed == nil || !strings.Contains(failed.Error(), "decode") {
			t.Errorf("kind %d: %v", k, failed)
		}
	}
}

// A gateway rejects an unknown token without a read barrier if its state includes that login.
func TestTokenBeginsBeforeItsLoginIsSeen(t *testing.T) {
	s := newSystem(t)
	s.mustChange(enableAuth()...)
	s.m.Tokens().Open(time.Hour)
	payload, err := json.Marshal(storedLogin{User: "u", Digest: logins.Digest("abc")})
	if err != nil {
		t.Fatal(err)
	}
	r := s.unpublished(kindStoredLogin, payload)
	if _, valid := s.m.Tokens().Use("abc.1"); !valid || s.m.State().Auth.Logins != 0 {
		t.Errorf("before Publish, the token is valid: %t, and the state has %d logins", valid, s.m.State().Auth.Logins)
	}
	r.Publish()
	if got := s.m.State().Auth.Logins; got != 1 {
		t.Errorf("the state has %d logins, want 1", got)
	}
}

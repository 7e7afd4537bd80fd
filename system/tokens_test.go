package system

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/auth/logins"
)

func TestStoredTokensStayRevoked(t *testing.T) {
	change := func(r *pb.InternalRaftRequest) func(*system) { return func(s *system) { s.mustChange(r) } }
	for name, tc := range map[string]struct {
		act        func(*system)
		user, root bool
	}{
		"new role":     {change(&pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "r"}}), true, true},
		"new password": {change(&pb.InternalRaftRequest{AuthUserChangePassword: &pb.AuthUserChangePasswordRequest{Name: "u"}}), false, true},
		"user deleted": {change(&pb.InternalRaftRequest{AuthUserDelete: &pb.AuthUserDeleteRequest{Name: "u"}}), false, true},
		"auth off":     {change(&pb.InternalRaftRequest{AuthDisable: &pb.AuthDisableRequest{}}), false, false},
		"expired":      {func(s *system) { s.result(kindTokens, logins.Report{Expired: []uint64{1}}) }, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSystem(t)
			s.apply(kindBootstrap, cluster(10))
			s.mustChange(enableAuth()...)
			s.m.Tokens().Open(time.Hour)
			s.result(kindStoredLogin, storedLogin{User: "u", Digest: logins.Digest("a")})
			s.result(kindStoredLogin, storedLogin{User: auth.Root, Digest: logins.Digest("b")})
			tc.act(s)
			s.result(kindTokens, logins.Report{Used: []uint64{1, 2}}) // a late report
			for _, when := range []string{"before", "after"} {
				_, user := s.m.Tokens().Use("a.1")
				_, root := s.m.Tokens().Use("b.2")
				if user != tc.user || root != tc.root {
					t.Errorf("%s a reload: the user's token is valid: %v, root's: %v", when, user, root)
				}
				if err := s.m.Reload(); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestLoginStoresItsToken(t *testing.T) {
	c := startOracle(t, func(string) {})
	_, err := c.propose(t.Context(), kindBootstrap, cluster(10))
	for _, r := range enableAuth() {
		err = errors.Join(err, c.ChangeUsers(t.Context(), r))
	}
	token, loginErr := c.Login(t.Context(), "u", "secret")
	if err = errors.Join(err, loginErr); err != nil {
		t.Fatal(err)
	}
	c.machine.Tokens().Open(time.Hour)
	if _, stored := c.machine.Tokens().Use(token); !stored || token != "secret.1" {
		t.Errorf("token %q, stored: %v", token, stored)
	}
}

// enableAuth returns the requests that add root and the user u, and enable auth.
func enableAuth() []*pb.InternalRaftRequest {
	return []*pb.InternalRaftRequest{
		{AuthUserAdd: &pb.AuthUserAddRequest{Name: auth.Root}},
		{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: auth.Root, Role: auth.Root}},
		{AuthUserAdd: &pb.AuthUserAddRequest{Name: "u"}},
		{AuthEnable: &pb.AuthEnableRequest{}},
	}
}

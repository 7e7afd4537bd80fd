package keyspace

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/router"
)

// usersRouter is an acceptingRouter with a fixed auth state.
type usersRouter struct {
	acceptingRouter

	users *auth.State
}

func (r usersRouter) Users(context.Context) (*auth.State, error) { return r.users, nil }
func (r usersRouter) KnownAuthEpoch() uint64                     { return r.users.Epoch }
func (usersRouter) Revision() int64                              { return 1 }

// headerCluster is an alarmCluster that can complete response headers.
type headerCluster struct{ alarmCluster }

func (*headerCluster) ClusterID() uint64 { return 1 }
func (*headerCluster) Term() uint64      { return 1 }

// withUser returns a keyspace with auth enabled, whose user "u" has a permission for the prefix "l/".
func withUser(t *testing.T, permission authpb.Permission_Type) (*Keyspace, *auth.State) {
	t.Helper()
	users := auth.New()
	for _, change := range []*pb.InternalRaftRequest{
		{AuthUserAdd: &pb.AuthUserAddRequest{Name: auth.Root}},
		{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: auth.Root, Role: auth.Root}},
		{AuthUserAdd: &pb.AuthUserAddRequest{Name: "u"}},
		{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "r"}},
		{AuthRoleGrantPermission: &pb.AuthRoleGrantPermissionRequest{
			Name: "r", Perm: &authpb.Permission{PermType: permission, Key: []byte("l/"), RangeEnd: []byte("l0")},
		}},
		{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: "u", Role: "r"}},
		{AuthEnable: &pb.AuthEnableRequest{}},
	} {
		next, _, err := users.Apply(change)
		if err != nil {
			t.Fatal(err)
		}
		users = next
	}
	c := testConfig(t, false)
	c.Router, c.Cluster = usersRouter{users: users}, new(headerCluster)
	return New(c), users
}

// A command without a key only grants leases, so the router has no key permission to check.
func TestAnonymousLockCommandGrantsNoLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, _ := withUser(t, authpb.READWRITE)
		for _, mode := range []router.Mode{router.Single, router.Grouped} {
			w := &router.Write{Request: &lockcmd.Command{Grants: []*lockcmd.Lease{{Id: 1}}}}
			k.Write(t.Context(), router.Batch{Writes: []*router.Write{w}, Mode: mode})
			if !errors.Is(w.Err, auth.ErrUserEmpty) || w.Result != nil {
				t.Errorf("grouped %t: got %v, %v; want %v", mode, w.Result, w.Err, auth.ErrUserEmpty)
			}
		}
	})
}

// A grant needs no further write, so a waiter that may only read would otherwise get the lock.
func TestWaiterNeedsWritePermissionForItsEntry(t *testing.T) {
	for name, tc := range map[string]struct {
		permission authpb.Permission_Type
		entry      string
		want       error
	}{
		"waiter":              {authpb.READWRITE, "l/1", nil},
		"read-only waiter":    {authpb.READ, "l/1", auth.ErrPermissionDenied},
		"write-only waiter":   {authpb.WRITE, "l/1", auth.ErrPermissionDenied},
		"read-only observer":  {authpb.READ, "", nil},
		"write-only observer": {authpb.WRITE, "", auth.ErrPermissionDenied},
	} {
		synctest.Test(t, func(t *testing.T) {
			k, users := withUser(t, tc.permission)
			k.Gate.follower.advance(t.Context())
			login := new(KeptLogin)
			login.keep(users, identityOf(users, "u"))
			access := k.QueueAccess("l/", tc.entry)
			defer access.Close()
			if err := access.CheckWaiter(login.Attach(t.Context())); !errors.Is(err, tc.want) {
				t.Errorf("%s: got %v, want %v", name, err, tc.want)
			}
		})
	}
}

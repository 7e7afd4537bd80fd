//go:build integration

package node

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/auth/logins"
)

func errorOf[T any](_ T, err error) error { return err }

func TestWaiterOutlastsItsToken(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "key")
	check(t, os.WriteFile(key, []byte("a secret of at least thirty-two bytes"), 0o600))
	for _, tokens := range []string{"simple", "jwt,sign-method=HS256,priv-key=" + key} {
		for change, granted := range map[string]bool{"token": true, "password": false, "role": false, "user": false} {
			t.Run(tokens[:3]+"/"+change, func(t *testing.T) { waitThrough(t, tokens, change, granted) })
		}
	}
}

// waitThrough has a Lock, a Campaign and an Acquire wait while something of their user changes.
func waitThrough(t *testing.T, tokens, change string, granted bool) {
	t.Helper()
	c, ctx := newCluster(t, 1, "--bcrypt-cost=4", "--auth-token="+tokens), t.Context()
	c.start(c.machines...)
	n := c.machines[0].node
	conn, err := grpc.NewClient(n.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(t, err)
	defer conn.Close()
	users, kv := pb.NewAuthClient(conn), pb.NewKVClient(conn)
	for _, name := range []string{"root", "u"} {
		check(t, errorOf(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name})))
		check(t, errorOf(users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name})))
		check(t, errorOf(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name})))
	}
	all := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("a"), RangeEnd: []byte("z")}
	check(t, errorOf(users.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "u", Perm: all})))
	const holder, waiter = 1, 2
	for _, id := range []int64{holder, waiter} {
		check(t, errorOf(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 600})))
	}
	for _, name := range []string{"a", "b", "c"} {
		check(t, errorOf(v3lockpb.NewLockClient(conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: holder})))
	}
	check(t, errorOf(users.AuthEnable(ctx, new(pb.AuthEnableRequest))))
	as := func(name string) context.Context {
		resp, err := users.Authenticate(ctx, &pb.AuthenticateRequest{Name: name, Password: name})
		check(t, err)
		return metadata.AppendToOutgoingContext(ctx, "token", resp.GetToken())
	}
	u, root, results := as("u"), as("root"), make(chan error, 3)
	lock := func(name string) error {
		return errorOf(v3lockpb.NewLockClient(conn).Lock(u, &v3lockpb.LockRequest{Name: []byte(name), Lease: waiter}))
	}
	go func() { results <- lock("a") }()
	go func() {
		results <- errorOf(v3electionpb.NewElectionClient(conn).Campaign(u, &v3electionpb.CampaignRequest{Name: []byte("b"), Lease: waiter}))
	}()
	go func() {
		results <- errorOf(latchkeyv1.NewLocksClient(conn).Acquire(u, &latchkeyv1.AcquireRequest{LockKey: "c", SessionId: waiter, BlockTimeMs: 300_000}))
	}()
	until(t, "three waiters", func() bool {
		resp, err := kv.Range(root, &pb.RangeRequest{Key: all.Key, RangeEnd: all.RangeEnd})
		return err == nil && resp.GetCount() == 6
	})
	switch change {
	case "token":
		_, err = users.UserAdd(root, &pb.AuthUserAddRequest{Name: "other", Password: "other"}) // outdates a JWT
		check(t, n.cluster.ReportTokens(ctx, logins.Report{Expired: []uint64{1}}))             // expires a simple token
	case "password":
		_, err = users.UserChangePassword(root, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "new"})
	case "role":
		_, err = users.UserRevokeRole(root, &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "u"})
	case "user":
		_, err = users.UserDelete(root, &pb.AuthUserDeleteRequest{Name: "u"})
	}
	check(t, err)
	check(t, errorOf(pb.NewLeaseClient(conn).LeaseRevoke(as("root"), &pb.LeaseRevokeRequest{ID: holder})))
	for range cap(results) {
		if err := <-results; (err == nil) != granted {
			t.Errorf("a wait ended with %v", err)
		}
	}
	if lock("d") == nil {
		t.Error("a new call passed with the old token")
	}
}

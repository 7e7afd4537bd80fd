package api

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/auth"
)

// A node that has not applied a password change yet still rejects the old token for calls on users and roles.
func TestRevokedTokenAtALaggingNode(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	check(t, os.WriteFile(key, []byte("signing key"), 0o600))
	tokens, _, err := auth.NewTokens("jwt,sign-method=HS256,priv-key=" + key)
	check(t, err)
	r := start(t, func(c *setup) { c.Tokens = tokens })
	r.enableUsers(t)
	ctx := metadata.AppendToOutgoingContext(t.Context(), "token", r.token(t, "root"))
	behind, err := r.Users(ctx)
	check(t, err)
	newest, _, err := behind.Apply(&pb.InternalRaftRequest{
		Header: &pb.RequestHeader{Username: "root"}, AuthUserChangePassword: &pb.AuthUserChangePasswordRequest{Name: "root"},
	})
	check(t, err)
	r.lags(newest)
	for name, call := range map[string]func() error{
		"a change": func() error {
			_, err := r.auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "u", Role: "root"})
			return err
		},
		"a read": func() error {
			_, err := r.auth.UserList(ctx, &pb.AuthUserListRequest{})
			return err
		},
		"another root-only call": func() error {
			_, err := r.maintenance.Defragment(ctx, &pb.DefragmentRequest{})
			return err
		},
	} {
		r.set(func() { r.users = behind })
		if err := call(); !errors.Is(err, rpctypes.ErrGRPCAuthOldRevision) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
)

// setUp prepares a started cluster for bench. If secure is set, bench will use TLS and a user who may only access its keys.
func setUp(ctx context.Context, c *faults.Cluster, secure bool) (r running, err error) {
	r = running{store: "etcd", endpoints: c.Endpoints(), close: c.Close}
	admin, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints()[:1], Logger: etcdlog.New(slog.New(slog.DiscardHandler))})
	if err != nil {
		return r, err
	}
	defer func() { _ = admin.Close() }()
	_, err = latchkeyv1.NewLocksClient(admin.ActiveConnection()).RenewSession(ctx, &latchkeyv1.RenewSessionRequest{})
	r.lockAPI = status.Code(err) != codes.Unimplemented
	if !secure {
		return r, nil
	}
	for i, n := range c.Nodes {
		r.endpoints[i] = n.ClientTLS
	}
	const user = "bench"
	password := rand.Text()
	r.flags = []string{"-insecure-tls", "-user", user + ":" + password}
	errOf := func(_ any, err error) error { return err }
	for _, name := range []string{"root", user} {
		err := errors.Join(errOf(admin.RoleAdd(ctx, name)), errOf(admin.UserAdd(ctx, name, password)), errOf(admin.UserGrantRole(ctx, name, name)))
		if err != nil {
			return r, fmt.Errorf("add user %s: %w", name, err)
		}
	}
	_, err = admin.RoleGrantPermission(ctx, user, "bench/", "bench0", clientv3.PermissionType(clientv3.PermReadWrite))
	return r, errors.Join(err, errOf(admin.AuthEnable(ctx)))
}

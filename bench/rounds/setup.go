package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
)

const (
	// keyPrefix is that of all keys of bench.
	keyPrefix        = "bench/"
	benchUser        = "bench"
	tracedPerMillion = 10_000
)

// settings are the optional features of a cluster.
type settings struct {
	// tls is for both clients and peers.
	tls bool
	// user turns on auth. bench logs in as a user who may only access keyPrefix.
	user bool
	// quota enforces all three limits of a tenant quota on keyPrefix, far above the load.
	quota bool
	// tracing exports a sample of the calls to a collector in this process.
	tracing bool
	pprof   bool
}

// serverFlags returns the servers' flags. traces is nil without tracing.
func (s settings) serverFlags(traces *collector) (flags []string) {
	if s.tls {
		flags = append(flags, "--auto-tls", "--peer-auto-tls")
	}
	if s.tracing {
		flags = append(flags, "--enable-distributed-tracing", "--distributed-tracing-address", traces.addr,
			"--distributed-tracing-sampling-rate", strconv.Itoa(tracedPerMillion))
	}
	if s.pprof {
		flags = append(flags, "--enable-pprof")
	}
	return flags
}

// dial connects to the first node without TLS. The user may be empty.
func dial(ctx context.Context, c *faults.Cluster, user, password string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Context: ctx, Endpoints: c.Endpoints()[:1], Username: user, Password: password, Logger: etcdlog.New(slog.New(slog.DiscardHandler)),
	})
}

// setUp prepares a started cluster for bench.
func setUp(ctx context.Context, c *faults.Cluster, s settings) (r running, err error) {
	r = running{store: "etcd", endpoints: c.Endpoints()}
	admin, err := dial(ctx, c, "", "")
	if err != nil {
		return r, err
	}
	defer func() { _ = admin.Close() }()
	_, err = latchkeyv1.NewLocksClient(admin.ActiveConnection()).RenewSession(ctx, &latchkeyv1.RenewSessionRequest{})
	r.lockAPI = status.Code(err) != codes.Unimplemented
	if s.tls {
		for i, n := range c.Nodes {
			r.endpoints[i] = n.ClientTLS
		}
		r.flags = []string{"-insecure-tls"}
		if err := checkPeerTLS(ctx, admin); err != nil {
			return r, err
		}
	}
	if s.quota {
		_, err := latchkeyv1.NewQuotasClient(admin.ActiveConnection()).SetQuota(ctx, &latchkeyv1.SetQuotaRequest{
			Prefix: []byte(keyPrefix), MaxBytes: new(int64(1 << 30)), MaxKeys: new(int64(10_000_000)), MaxWritesPerSecond: new(int64(10_000_000)),
		})
		if err != nil {
			return r, fmt.Errorf("set the quota: %w", err)
		}
	}
	if !s.user {
		return r, nil
	}
	password := rand.Text()
	r.flags = append(r.flags, "-user", benchUser+":"+password)
	if err := enableAuth(ctx, admin, password); err != nil {
		return r, err
	}
	r.rootToken = func(ctx context.Context) (string, error) { return logInAsRoot(ctx, c, password) }
	return r, checkUser(ctx, c, password)
}

// logInAsRoot returns a new auth token of root.
func logInAsRoot(ctx context.Context, c *faults.Cluster, password string) (string, error) {
	anonymous, err := dial(ctx, c, "", "")
	if err != nil {
		return "", err
	}
	defer func() { _ = anonymous.Close() }()
	login, err := anonymous.Authenticate(ctx, "root", password)
	if err != nil {
		return "", err
	}
	return login.Token, nil
}

func enableAuth(ctx context.Context, admin *clientv3.Client, password string) error {
	errOf := func(_ any, err error) error { return err }
	for _, name := range []string{"root", benchUser} {
		err := errors.Join(errOf(admin.RoleAdd(ctx, name)), errOf(admin.UserAdd(ctx, name, password)), errOf(admin.UserGrantRole(ctx, name, name)))
		if err != nil {
			return fmt.Errorf("add user %s: %w", name, err)
		}
	}
	_, err := admin.RoleGrantPermission(ctx, benchUser, keyPrefix, clientv3.GetPrefixRangeEnd(keyPrefix), clientv3.PermissionType(clientv3.PermReadWrite))
	return errors.Join(err, errOf(admin.AuthEnable(ctx)))
}

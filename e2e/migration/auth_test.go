//go:build integration && soak && linux

package migration

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/cmd/command/migrate"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// startMember runs a single etcd with the users root and app, and returns its address and version.
func startMember(t *testing.T, dir string) (address, version string) {
	t.Helper()
	if dir == "" {
		page := harness.OpenPage(t, "operate/migration.md")
		page.AddEtcd()
		dir = page.Bin
	}
	address = harness.FreeAddr(t)
	peer := "http://" + harness.FreeAddr(t)
	cmd := exec.CommandContext(t.Context(), filepath.Join(dir, "etcd"), "--data-dir", t.TempDir(), "--listen-client-urls", "http://"+address,
		"--advertise-client-urls", "http://"+address, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	setup := harness.Dial(t, address)
	defer setup.Close()
	status, err := setup.Status(t.Context(), address)
	must(t, err)
	addUsers(t, setup)
	return address, status.Version
}

// A user without permissions grants itself the root role as soon as etcd is frozen.
func TestFrozenEtcdPassesOnNoUncheckedRole(t *testing.T) {
	forEachRelease(t, func(t *testing.T, dir string) {
		t.Helper()
		address, version := startMember(t, dir)
		login := func(user string, options ...grpc.DialOption) *clientv3.Client {
			client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Username: user, Password: "secret", Logger: zap.NewNop(), DialOptions: options})
			must(t, err)
			t.Cleanup(func() { _ = client.Close() })
			return client
		}
		app, granted := login("app"), false
		root := login("root", grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn,
			invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
		) error {
			err := invoke(ctx, method, req, resp, conn, opts...)
			if alarm, ok := req.(*pb.AlarmRequest); ok && alarm.Action == pb.AlarmRequest_ACTIVATE {
				_, denied := app.UserGrantRole(t.Context(), "app", "root")
				granted = denied == nil
			}
			return err
		}))
		var said string
		err := migrate.Run(t.Context(), migrate.Config{
			Client: root, Timeout: time.Minute, Path: filepath.Join(t.TempDir(), "db"), Progress: func(string) {}, Say: func(text string) { said += text + "\n" },
			Probe: func(context.Context, string) migrate.Port { return migrate.Closed },
		})
		t.Logf("etcd %s granted the role: %v; result: %v", version, granted, err)
		if granted != (err != nil) || granted && !strings.Contains(err.Error(), "review them") {
			t.Errorf("the migration must fail if and only if etcd granted the role")
		}
		if granted && !strings.Contains(said, "any client can change") {
			t.Errorf("no warning: %s", said)
		}
		_, err = root.Put(t.Context(), "key", "")
		if granted && err != nil {
			t.Errorf("a write after the failure: %v", err)
		}
	})
}

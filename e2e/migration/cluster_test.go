//go:build integration && soak && linux

package migration

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

const (
	// releasesVariable lists directories with further releases of etcd and etcdutl, like PATH.
	releasesVariable = "LATCHKEY_E2E_ETCD_RELEASES"
	// dockerVariable is the directory with the unpacked Debian packages of Docker.
	dockerVariable = "LATCHKEY_E2E_DOCKER"
)

// cluster is three machines with systemd.
type cluster struct {
	t     *testing.T
	page  *harness.Page
	hosts string
	tls   *tls.Config
}

// forEachRelease runs a test with the project's own etcd, for which dir is empty, and with the listed releases.
func forEachRelease(t *testing.T, test func(t *testing.T, dir string)) {
	t.Helper()
	t.Run("latest", func(t *testing.T) { test(t, "") })
	for _, dir := range filepath.SplitList(os.Getenv(releasesVariable)) {
		t.Run(filepath.Base(dir), func(t *testing.T) { test(t, dir) })
	}
}

// startCluster starts etcd from a directory under a supervisor, with TLS, auth and an election timeout of 5 s.
// It installs and configures Latchkey beside it.
func startCluster(t *testing.T, supervisor, etcd string) *cluster {
	t.Helper()
	c := &cluster{t: t, hosts: harness.FreeHosts(t)}
	c.page = harness.OpenPage(t, "operate/migration.md", "10.0.0.", c.hosts)
	c.page.IncludeScripts("deploy/migrate/machines")
	c.page.Timeout = 15 * time.Minute
	if etcd == "" {
		c.page.AddEtcd()
		etcd = c.page.Bin
	}
	c.issueCertificates()
	source, err := filepath.Abs("../..")
	must(t, err)
	must(t, os.Symlink(filepath.Join(source, "e2e/migration/testdata/ssh"), filepath.Join(c.page.Bin, "ssh")))
	machines := t.TempDir()
	c.page.Env = append(c.page.Env, "MACHINES="+machines)
	for i := range 3 {
		bootMachine(t, machines, c.hosts+strconv.Itoa(i+1))
	}
	c.onAll(fmt.Sprintf("etcd=%q docker=%q bin=%q work=%q source=%q; cd $source/e2e/migration/testdata; . ./install; . ./install-%s",
		etcd, os.Getenv(dockerVariable), c.page.Bin, c.page.Dir, source, supervisor))
	addUsers(t, c.connect(""))
	c.page.Env = append(c.page.Env, "ETCDCTL_USER=root:secret")
	c.page.Run("configure", "compact-near-quota: true", "compact-near-quota: true\nelection-timeout: 5000\nheartbeat-interval: 500\nquota-backend-bytes: 8589934592")
	c.page.Run(supervisor + "-prepare")
	return c
}

// issueCertificates also creates the cluster token.
func (c *cluster) issueCertificates() {
	guide := harness.OpenPage(c.t, "operate/cluster.md", "10.0.0.", c.hosts)
	guide.Dir = c.page.Dir
	for _, block := range []string{"ca", "certificates", "token"} {
		guide.Run(block)
	}
	in := func(name string) string { return filepath.Join(c.page.Dir, name) }
	must(c.t, os.Link(in(c.hosts+"1.crt"), in("admin.crt")))
	must(c.t, os.Link(in(c.hosts+"1.key"), in("admin.key")))
	var err error
	c.tls, err = transport.TLSInfo{TrustedCAFile: in("ca.crt"), CertFile: in("admin.crt"), KeyFile: in("admin.key")}.ClientConfig()
	must(c.t, err)
}

func (c *cluster) onAll(command string) {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), "./on-all", command)
	cmd.Dir, cmd.Env = c.page.Dir, c.page.Env
	if out, err := cmd.CombinedOutput(); err != nil {
		c.t.Fatalf("%s: %v: %s", command, err, out)
	}
}

func (c *cluster) connect(user string, options ...grpc.DialOption) (client *clientv3.Client) {
	c.t.Helper()
	config := clientv3.Config{TLS: c.tls, Username: user, Password: "secret", Logger: zap.NewNop(), DialOptions: options}
	for i := range 3 {
		config.Endpoints = append(config.Endpoints, fmt.Sprintf("https://%s%d:2379", c.hosts, i+1))
	}
	client, err := clientv3.New(config)
	must(c.t, err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// addUsers adds root and app, who may use the keys under locks/, and enables auth.
func addUsers(t *testing.T, setup *clientv3.Client) {
	t.Helper()
	ctx := t.Context()
	check := func(_ any, err error) { must(t, err) }
	for _, name := range []string{"root", "app"} {
		check(setup.RoleAdd(ctx, name))
		check(setup.RoleGrantPermission(ctx, name, "locks/", "locks0", clientv3.PermissionType(clientv3.PermReadWrite)))
		check(setup.UserAdd(ctx, name, "secret"))
		check(setup.UserGrantRole(ctx, name, name))
	}
	check(setup.AuthEnable(ctx))
	for range 2 * len(setup.Endpoints()) { // a member that lags would tell a client that auth is off
		await(t, "auth", func() bool {
			_, err := setup.Authenticate(ctx, "root", "secret")
			return err == nil
		})
	}
}

// count returns the number of keys that fill wrote.
func (c *cluster) count() int64 {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	resp, err := c.connect("root").Get(ctx, "data/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	must(c.t, err)
	return resp.Count
}

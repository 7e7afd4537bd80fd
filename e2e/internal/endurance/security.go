package endurance

import (
	"crypto/tls"
	"net"
	"os/exec"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/faults"
)

// The user of the workloads may use the keys from firstKey up to endKey.
const (
	user, password   = "worker", "worker-password"
	firstKey, endKey = "a", "{"
)

func (c *Cluster) securityFlags() []string {
	// clientv3 logs in for every stream, so the default cost would leave no CPU for the load.
	flags := []string{"--bcrypt-cost=4", "--initial-cluster-token=the-secret-token-of-the-endurance-test"}
	for _, side := range []string{"--", "--peer-"} {
		flags = append(flags, side+"client-cert-auth", side+"trusted-ca-file="+c.path("ca.crt"),
			side+"cert-file="+c.path("node.crt"), side+"key-file="+c.path("node.key"))
	}
	return flags
}

// issue writes name.crt and name.key. The certificate named ca signs the others.
func (c *Cluster) issue(name, subject string, extensions ...string) {
	cmd := exec.CommandContext(c.t.Context(), "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
		"-subj", subject, "-keyout", name+".key", "-out", name+".crt")
	cmd.Dir = c.dir
	if name != "ca" {
		cmd.Args = append(cmd.Args, "-CA", "ca.crt", "-CAkey", "ca.key")
	}
	for _, extension := range extensions {
		cmd.Args = append(cmd.Args, "-addext", extension)
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		c.t.Fatalf("openssl: %v: %s", err, out)
	}
}

// identity returns the configuration of a client with a new certificate.
func (c *Cluster) identity(name, subject string) *tls.Config {
	c.issue(name, subject)
	config, err := transport.TLSInfo{TrustedCAFile: c.path("ca.crt"), CertFile: c.path(name + ".crt"), KeyFile: c.path(name + ".key")}.ClientConfig()
	c.must(err)
	return config
}

func (c *Cluster) certifyNodes() {
	var addresses []string
	for _, n := range slices.Concat(c.Nodes, c.Later) {
		host, _, err := net.SplitHostPort(n.Client)
		c.must(err)
		addresses = append(addresses, "IP:"+host)
	}
	c.issue("node", "/CN=node", "subjectAltName="+strings.Join(addresses, ","))
}

// connect enables authentication and creates the clients.
func (c *Cluster) connect() {
	admins, done, err := faults.DialEach(c.Cluster)
	c.must(err)
	c.t.Cleanup(func() { _ = done() })
	c.admins = admins
	ctx, root := c.t.Context(), admins[0]
	succeed := func(_ any, err error) { c.must(err) }
	for _, name := range []string{"root", user} {
		succeed(root.RoleAdd(ctx, name))
		succeed(root.UserAdd(ctx, name, password))
		succeed(root.UserGrantRole(ctx, name, name))
	}
	succeed(root.RoleGrantPermission(ctx, user, firstKey, endKey, clientv3.PermissionType(clientv3.PermReadWrite)))
	succeed(root.AuthEnable(ctx))

	nameless := c.identity(user, "/O=workers")
	login := func(endpoints ...string) *clientv3.Client {
		config := faults.ClientConfig(endpoints...)
		config.TLS, config.Username, config.Password = nameless, user, password
		etcd, err := clientv3.New(config)
		c.must(err)
		c.t.Cleanup(func() { _ = etcd.Close() })
		return etcd
	}
	for _, endpoint := range c.Endpoints() {
		c.users = append(c.users, login(endpoint))
	}
	c.locks = []*client.Client{client.New(login(c.Endpoints()...)), client.NewRouting(login(c.Endpoints()...))}
}

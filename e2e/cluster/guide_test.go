//go:build integration

package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// guide is the TLS cluster of docs/operate/cluster.md. Node i has the address 10.0.0.i, which stands for
// an address of this machine that no other test has. All nodes share the page's folder.
type guide struct {
	*harness.Page

	t     *testing.T
	hosts string
}

// openGuide reads cluster.md and the pages that continue it, creates the certificates and the token, and exports the connection settings.
func openGuide(t *testing.T, pages ...string) *guide {
	t.Helper()
	hosts := harness.FreeHosts(t)
	g := &guide{Page: harness.OpenPage(t, "operate/cluster.md", "10.0.0.", hosts), t: t, hosts: hosts}
	for _, name := range pages {
		g.Include("operate/" + name)
	}
	g.Run("ca")
	g.Run("certificates")
	g.Run("token")
	for line := range strings.Lines(g.Run("connect", `/ca.crt"`, `/ca.crt"; env`)) {
		if strings.HasPrefix(line, "ETCDCTL_") {
			g.Env = append(g.Env, strings.TrimSpace(line))
		}
	}
	return g
}

// manageThrough points the later commands at one node.
func (g *guide) manageThrough(i int) {
	g.Env = append(g.Env, fmt.Sprintf("ETCDCTL_ENDPOINTS=https://%s%d:2379", g.hosts, i))
}

// certify issues a certificate for a further node.
func (g *guide) certify(i int) {
	g.t.Helper()
	g.Run("certificates", "10.0.0.1 10.0.0.2 10.0.0.3", fmt.Sprint("10.0.0.", i))
}

var yamlBlock = regexp.MustCompile("(?ms)^( *)```yaml\n(.*?)^ *```$")

// settings returns the lines of the page's first YAML block that contains text.
func (g *guide) settings(page, text string) []string {
	g.t.Helper()
	content, err := os.ReadFile(filepath.Join("../../docs/operate", page))
	for _, m := range yamlBlock.FindAllStringSubmatch(string(harness.Must(g.t, content, err)), -1) {
		if strings.Contains(m[2], text) {
			return strings.Split(strings.TrimSpace(strings.ReplaceAll(m[2], "\n"+m[1], "\n")), "\n")
		}
	}
	g.t.Fatalf("%s has no settings with %q", page, text)
	return nil
}

// start starts node i with the page's configuration file. Each change is a line that replaces the one with its key, or is added.
func (g *guide) start(i int, changes ...string) *harness.Started {
	g.t.Helper()
	token, err := os.ReadFile(filepath.Join(g.Dir, "cluster.token"))
	name, host := fmt.Sprint("n", i), fmt.Sprint("10.0.0.", i)
	own := strings.NewReplacer("name: n1", "name: "+name, "/var/lib/latchkey/data", name+".latchkey",
		"-urls: https://10.0.0.1", "-urls: https://"+host, "-urls: http://10.0.0.1", "-urls: http://"+host,
		"/etc/latchkey/node", host, "/etc/latchkey/", "", "replace-with-a-random-secret", strings.TrimSpace(string(harness.Must(g.t, token, err))))
	lines := g.settings("cluster.md", "data-dir")
	for _, change := range changes {
		key, _, _ := strings.Cut(change, ":")
		lines = append(slices.DeleteFunc(lines, func(line string) bool { return strings.HasPrefix(line, key+":") }), change)
	}
	for j, line := range lines {
		if !slices.Contains(changes, line) {
			lines[j] = own.Replace(line)
		}
	}
	file, config := name+".yaml", strings.ReplaceAll(strings.Join(lines, "\n"), "10.0.0.", g.hosts)
	harness.Must(g.t, file, os.WriteFile(filepath.Join(g.Dir, file), []byte(config), 0o600))
	return g.Launch("start", "/etc/latchkey/latchkey.yaml", file)
}

// startAll starts the three nodes, and verifies the cluster.
func (g *guide) startAll(changes func(i int) []string) map[int]*harness.Started {
	g.t.Helper()
	nodes := make(map[int]*harness.Started)
	for i := 1; i <= 3; i++ {
		nodes[i] = g.start(i, changes(i)...)
	}
	g.verify()
	return nodes
}

func unchanged(int) []string { return nil }

// verify waits until the cluster is healthy, checks that it has three members, and returns the output.
func (g *guide) verify() string {
	g.t.Helper()
	out := g.Run("verify")
	if strings.Count(out, " started ") != 3 || !strings.HasSuffix(out, "locked\n") {
		g.t.Errorf("the verification printed: %s", out)
	}
	return out
}

var printedMembers = regexp.MustCompile(`ETCD_INITIAL_CLUSTER="(.*)"`)

// add adds node i as docs/operate/membership.md shows, and waits until it votes.
func (g *guide) add(i int, learner bool) *harness.Started {
	g.t.Helper()
	g.certify(i)
	name, host := fmt.Sprint("n", i), fmt.Sprint("10.0.0.", i)
	out := g.RunAgain("add", "add n4", fmt.Sprintf("add %s --learner=%t", name, learner), "10.0.0.4", host)
	m := printedMembers.FindStringSubmatch(out)
	if m == nil {
		g.t.Fatalf("no members are printed: %s", out)
	}
	s := g.start(i, append(g.settings("membership.md", "existing"), "initial-cluster: "+m[1])...)
	if learner {
		g.RunAgain("promote", "n4", name)
	}
	g.Run("ready-added", "10.0.0.4", host)
	return s
}

// dial returns a client of some nodes.
func (g *guide) dial(nodes ...int) *clientv3.Client {
	g.t.Helper()
	tls, err := transport.TLSInfo{TrustedCAFile: filepath.Join(g.Dir, "ca.crt")}.ClientConfig()
	config := clientv3.Config{TLS: harness.Must(g.t, tls, err), Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithConnectParams(harness.FastReconnect)}}
	for _, i := range nodes {
		config.Endpoints = append(config.Endpoints, fmt.Sprintf("https://%s%d:2379", g.hosts, i))
	}
	c, err := clientv3.New(config)
	harness.Must(g.t, c, err)
	g.t.Cleanup(func() { _ = c.Close() })
	return c
}

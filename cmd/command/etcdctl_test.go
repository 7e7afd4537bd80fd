package command

import (
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/client/pkg/v3/srv"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func TestGlobalFlagsBeforeASubcommand(t *testing.T) {
	for line, want := range map[string]bool{
		"--endpoints x member list": true, "--endpoints=x -user u -wjson locks ls": true, "-d example.com check": true,
		"--insecure-skip-tls-verify lock a -- ls": true, "--endpoints x get k": true, "--endpoints x typo": true,
		// The server has these flags too, or reports them as unknown.
		"--discovery-srv lock": false, "--max-request-bytes 5": false, "--max-request-bytes 5 --name dev": false,
		"--max-request-bytes=5 typo": false, "--name n member": false, "--endpoints": false, "--endpoints lock": false, "--debug": false,
	} {
		if got := Known(strings.Fields(line)); got != want {
			t.Errorf("Known(%q) = %t", line, got)
		}
	}
}

func TestEtcdctlsOwnCommands(t *testing.T) {
	for line, want := range map[string]string{
		"get a --prefix":                       `run "etcdctl get"`,
		"--user root:hunter2 put a b":          `run "etcdctl put"`,
		"user add u:hunter2":                   `run "etcdctl user"`,
		"role list -w json":                    `run "etcdctl role"`,
		"member add n --peer-urls=http://a:1":  `run "etcdctl member add"`,
		"--endpoints x check perf --load s":    `run "etcdctl check perf"`,
		"downgrade enable 3.6":                 "does not support",
		"--user root hunter2 member list":      "not followed by a command",
		"--debug member list":                  "--debug is not supported",
		"-w protobuf member list":              "only json, simple and table",
		"lock a -w json":                       "only simple output",
		"--endpoints x dev":                    "unknown flag: --endpoints",
		"member list --keepalive-timeout=-1ms": "must not be negative",
	} {
		if code, out := execute(t, line); code != exitUsage || !strings.Contains(out, want) || strings.Contains(out, "hunter2") {
			t.Errorf("%s: got %d, %q; want %q", line, code, out, want)
		}
	}
}

// leaves returns the visible commands that do the work.
func leaves(cmd *cobra.Command) (all []*cobra.Command) {
	if !cmd.HasAvailableSubCommands() {
		return []*cobra.Command{cmd}
	}
	for _, child := range cmd.Commands() {
		if !child.Hidden {
			all = append(all, leaves(child)...)
		}
	}
	return all
}

func TestListingsAreAlike(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t)
	n.put("p/a", "")
	n.remove("p/")
	session, err := concurrency.NewSession(n.Client)
	n.must(session, err)
	defer session.Close()
	n.must(nil, concurrency.NewMutex(session, "p/lock").Lock(t.Context()))
	listings := 0
	for _, cmd := range leaves(newRoot(Streams{})) {
		if !strings.HasPrefix(cmd.Short, "List ") && !slices.Contains([]string{"ls", "list"}, cmd.Name()) {
			continue
		}
		listings++
		parent, prefix := cmd.Parent().Name(), ""
		if strings.Contains(cmd.Use, "PREFIX") {
			prefix = " p/"
		}
		for _, line := range []string{
			parent + " ls" + prefix + " --json --endpoints " + n.Endpoint,
			"--endpoints " + n.Endpoint + " -w json " + parent + " list" + prefix,
			parent + " -wjson --endpoints=" + n.Endpoint + " list" + prefix,
		} {
			var out strings.Builder
			code := Run(t.Context(), strings.Fields(line+" --command-timeout=1m"), Streams{Out: &out, Err: io.Discard})
			if code != 0 || !json.Valid([]byte(out.String())) {
				t.Errorf("%s: exit code %d: %s", line, code, out.String())
			}
		}
	}
	if listings < 5 {
		t.Errorf("found only %d listings", listings)
	}
}

func TestConnectionFlags(t *testing.T) {
	const both = "https://a.example:1,http://b.example:2"
	for _, tc := range []struct {
		line, environ string
		ok            func(*connection) bool
	}{
		{"", "", func(c *connection) bool { return c.endpoints == defaultEndpoint && !c.requireTLS && c.keepAlive == 0 }},
		{"--endpoints a,b --endpoints c", "ETCDCTL_ENDPOINTS=d", func(c *connection) bool { return c.endpoints == "c" }},
		{"", "ETCDCTL_ENDPOINTS=d ETCDCTL_INSECURE_TRANSPORT=false ETCDCTL_DEBUG=true", func(c *connection) bool { return c.endpoints == "d" && c.requireTLS }},
		{"--keepalive-time 1m", "ETCDCTL_KEEPALIVE_TIMEOUT=1s", func(c *connection) bool { return c.keepAlive == time.Minute && c.keepAliveTimeout == time.Second }},
		{"--user u --auth-jwt-token t", "", func(c *connection) bool { return c.token == "t" && !c.lacksPassword() }},
		{"--user u", "ETCDCTL_AUTH_JWT_TOKEN=t", func(c *connection) bool { return c.token == "" && c.lacksPassword() }},
		{"--user u:", "", func(c *connection) bool { return !c.lacksPassword() }},
		{"-d example --endpoints x", "", func(c *connection) bool { return c.endpoints == both && c.tls.ServerName == "" }},
		{"", "ETCDCTL_DISCOVERY_SRV=example", func(c *connection) bool { return c.endpoints == both }},
		{"--endpoints x", "ETCDCTL_DISCOVERY_SRV=example", func(c *connection) bool { return c.endpoints == "x" }},
		{"-d example --insecure-discovery=false", "", func(c *connection) bool { return c.endpoints == "https://a.example:1" && c.tls.ServerName == "example" }},
		{"-d example --discovery-srv-name other", "", nil},
	} {
		f := newConnectionFlags(new(connection))
		f.lookup = func(service, domain, name string) (*srv.SRVClients, error) {
			if service != "etcd-client" || domain != "example" || name != "" {
				return nil, errors.New("no such host")
			}
			return &srv.SRVClients{Endpoints: strings.Split(both, ",")}, nil
		}
		err := errors.Join(f.set.Parse(strings.Fields(tc.line)), f.resolve(strings.Fields(tc.environ)))
		if (err != nil) != (tc.ok == nil) || err == nil && !tc.ok(f.connection) {
			t.Errorf("%s %s: %v, %+v", tc.environ, tc.line, err, f.connection)
		}
	}
}

// requireLogin enables authentication, with root's password "secret".
func (n *liveNode) requireLogin() {
	n.t.Helper()
	n.must(n.Client.UserAdd(n.t.Context(), "root", "secret"))
	n.must(n.Client.RoleAdd(n.t.Context(), "root"))
	n.must(n.Client.UserGrantRole(n.t.Context(), "root", "root"))
	n.must(n.Client.AuthEnable(n.t.Context()))
}

func TestLoginFlags(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t, "--bcrypt-cost=4")
	n.requireLogin()
	login, err := n.Client.Authenticate(t.Context(), "root", "secret")
	n.must(login, err)
	n.run("--auth-jwt-token "+login.Token+" quota list", 0, "PREFIX")
	n.run("--auth-jwt-token wrong quota list", 1, "invalid auth token")
	n.run("--user root quota --password secret list", 0, "PREFIX")
	n.run("--user root quota list", 1, "only a terminal is prompted")
}

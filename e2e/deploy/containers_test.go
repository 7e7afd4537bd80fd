//go:build integration && deploy

package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// imageBinary is where the image has the server.
const imageBinary = "/usr/local/bin/latchkey"

// network gives each port of each container a free port on loopback.
type network struct {
	t *testing.T
	// hosts are the containers' host names. Another name fails the test.
	hosts []string
	ports map[string]string
}

func newNetwork(t *testing.T, hosts ...string) *network {
	t.Helper()
	return &network{t, hosts, make(map[string]string)}
}

func (n *network) addr(host, port string) string {
	n.t.Helper()
	if !slices.Contains(n.hosts, host) {
		n.t.Fatalf("host %q is none of %q", host, n.hosts)
	}
	if n.ports[host+":"+port] == "" {
		n.ports[host+":"+port] = harness.FreeAddr(n.t)
	}
	return n.ports[host+":"+port]
}

// container is a command line and environment, with directories for its mounts.
type container struct {
	host      string
	args, env []string
	// mounts has pairs of a path in the container and a local directory.
	mounts []string
}

var hostPort = regexp.MustCompile(`([\w.-]+):(\d{4})\b`)

// command returns the container's server as a local process, with its addresses and paths translated.
func (n *network) command(ctx context.Context, c container) *exec.Cmd {
	n.t.Helper()
	translate := func(texts []string) (local []string) {
		for _, text := range texts {
			text = hostPort.ReplaceAllStringFunc(text, func(addr string) string {
				host, port, _ := strings.Cut(addr, ":")
				if host == "0.0.0.0" || host == "127.0.0.1" || host == "localhost" {
					host = c.host
				}
				return n.addr(host, port)
			})
			local = append(local, strings.NewReplacer(c.mounts...).Replace(text))
		}
		return local
	}
	bin, err := harness.Server()
	must(n.t, err)
	cmd := exec.CommandContext(ctx, bin, translate(c.args)...)
	cmd.Dir, cmd.Env = n.t.TempDir(), append(translate(c.env), "PATH=/usr/bin:/bin")
	return cmd
}

// takeLock runs latchkey lock with connection flags until it succeeds.
func takeLock(t *testing.T, flags ...string) {
	t.Helper()
	bin, err := harness.Server()
	must(t, err)
	eventually(t, func(ctx context.Context) error {
		out, err := exec.CommandContext(ctx, bin, slices.Concat([]string{"lock"}, flags, []string{"ledger", "--", "echo", "locked"})...).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "locked") {
			return fmt.Errorf("latchkey lock: %w: %s", err, out)
		}
		return nil
	})
}

// The image's default arguments start a node on its volume, as a user other than root.
func TestDockerfile(t *testing.T) {
	last := make(map[string]string)
	for line := range strings.Lines(read(t, "Dockerfile")) {
		instruction, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		last[instruction] = rest
	}
	if !regexp.MustCompile(`^[1-9]\d*:`).MatchString(last["USER"]) || last["ENTRYPOINT"] != `["`+imageBinary+`"]` {
		t.Errorf("USER %s, ENTRYPOINT %s", last["USER"], last["ENTRYPOINT"])
	}
	c := container{host: "node", mounts: []string{last["VOLUME"], t.TempDir()}}
	must(t, json.Unmarshal([]byte(last["CMD"]), &c.args))
	c.args = append(c.args, "--listen-peer-urls=http://localhost:2380") // the default, which must be translated too
	n := newNetwork(t, c.host)
	checkShippedCompaction(t, n.command(t.Context(), c))
	background(t, n.command(t.Context(), c))
	takeLock(t, "--endpoints="+n.addr(c.host, "2379"))
}

// The services form a cluster, pass their health checks and serve on their published ports.
func TestCompose(t *testing.T) {
	t.Parallel()
	var project struct {
		Services map[string]struct {
			Command     []string
			Environment map[string]string
			Healthcheck struct{ Test []string }
			Volumes     []struct{ Target string }
			Ports       []struct {
				HostIP string `json:"host_ip"`
				Target int
			}
		}
	}
	must(t, json.Unmarshal(tool(t, "env", "LATCHKEY_HOLD_CLUSTER_VERSION=true", "docker-compose", "-f", "deploy/docker/compose.yaml", "config", "--format", "json"), &project))
	n := newNetwork(t, "n1", "n2", "n3")
	containers := make(map[string]container)
	for _, name := range n.hosts {
		s := project.Services[name]
		c := container{host: name, args: s.Command, mounts: []string{s.Volumes[0].Target, t.TempDir()}}
		for key, value := range s.Environment {
			c.env = append(c.env, key+"="+value)
		}
		containers[name] = c
		checkShippedCompaction(t, n.command(t.Context(), c))
		if !settings(t, n.command(t.Context(), c)).HoldClusterVersion {
			t.Errorf("%s does not hold the cluster version", name)
		}
		background(t, n.command(t.Context(), c))
	}
	for name, c := range containers {
		s := project.Services[name]
		if s.Ports[0].HostIP != "127.0.0.1" || s.Healthcheck.Test[1] != imageBinary {
			t.Errorf("%s publishes %v and checks with %q", name, s.Ports, s.Healthcheck.Test)
		}
		c.args = s.Healthcheck.Test[2:]
		eventually(t, func(ctx context.Context) error { return n.command(ctx, c).Run() })
		takeLock(t, "--endpoints="+n.addr(name, fmt.Sprint(s.Ports[0].Target)))
		_, err := get(t.Context(), "http://"+n.addr(name, "2381")+"/metrics")
		must(t, err)
	}
	etcd := harness.Dial(t, n.addr("n1", "2379"))
	defer etcd.Close()
	eventually(t, func(ctx context.Context) error {
		list, err := etcd.MemberList(ctx)
		if err == nil && len(list.Members) != len(n.hosts) {
			return fmt.Errorf("members: %v", list.Members)
		}
		return err
	})
}

// S3 credentials have no key in the configuration file. The dash lets the service start without the file.
func TestSystemdUnitReadsAnEnvironmentFile(t *testing.T) {
	if !strings.Contains(read(t, "deploy/debian/latchkey.service"), "\nEnvironmentFile=-/etc/latchkey/latchkey.env\n") {
		t.Error("the unit has no optional EnvironmentFile")
	}
}

//go:build integration && soak

package cluster

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// The control plane of examples/kube-apiserver keeps reconciling through a split and the crash of each node. Its
// controllers work from watches and hold a leader lease, so a missed event or a lost lease stops them.
func TestKubernetesGuide(t *testing.T) {
	c := layNodes(t, 1, nil, faults.Options{Nodes: 3, Args: []string{"--auto-compaction-retention=0"}})
	c.must(c.Start(c.bound()))
	_, port, err := net.SplitHostPort(harness.FreeAddr(t))
	c.must(err)
	page := harness.OpenPage(t, "operate/kube-apiserver.md", "6443", port,
		"127.0.0.1:2379", c.Nodes[0].Client, "127.0.0.1:2381", c.Nodes[1].Client, "127.0.0.1:2383", c.Nodes[2].Client)
	page.IncludeScripts("examples/kube-apiserver")
	page.Env = append(page.Env, "KUBECACHEDIR="+t.TempDir())
	page.Run("credentials")
	page.Launch("apiserver")
	page.Launch("controllers")
	kubectl := func(ctx context.Context, args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, "kubectl", append([]string{"--kubeconfig", "kubeconfig"}, args...)...)
		cmd.Dir, cmd.Env = page.Dir, page.Env
		out, err := cmd.CombinedOutput()
		if err != nil {
			return "", fmt.Errorf("kubectl %q: %w: %s", args, err, out)
		}
		return string(out), nil
	}
	run := func(args ...string) (out string) {
		t.Helper()
		c.must(harness.UntilDone(c.bound(), func() (err error) {
			out, err = kubectl(c.bound(), args...)
			return err
		}))
		return out
	}
	run("get", "--raw", "/readyz")
	page.Run("deployment")
	leader := func() string {
		t.Helper()
		return run("-n", "kube-system", "get", "lease", "kube-controller-manager", "-o", "jsonpath={.spec.holderIdentity}")
	}
	elected := leader()
	scale := func(replicas int) {
		t.Helper()
		run("scale", "deployment", "web", "--replicas", fmt.Sprint(replicas))
		c.must(harness.UntilDone(c.bound(), func() error {
			if pods := strings.Fields(run("get", "pods", "-o", "name")); len(pods) != replicas {
				return fmt.Errorf("%d pods, want %d", len(pods), replicas)
			}
			return nil
		}))
	}

	run("scale", "deployment", "web", "--replicas", "100") // the controllers write during the split
	page.Run("split")
	scale(100)
	for i, n := range c.Nodes {
		c.must(n.Kill())
		scale(20 + 10*(i%2))
		c.must(n.Launch())
		c.healthy()
	}
	scale(3)
	if got := c.count("/registry/pods/"); got != 3 {
		t.Errorf("the store has %d pods, want 3", got)
	}
	if now := leader(); elected == "" || now != elected {
		t.Errorf("the controllers' leader was %q, and is %q", elected, now)
	}
	page.AllRun()
}

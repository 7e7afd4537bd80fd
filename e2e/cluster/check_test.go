//go:build integration

package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// checkPrints runs latchkey check against the first node, and compares its exit code and output.
func (c *cluster) checkPrints(args string, code int, want string) error {
	bin, err := harness.Server()
	c.must(err)
	cmd := exec.CommandContext(c.bound(), bin, append([]string{"check", "--endpoints", c.Nodes[0].Client}, strings.Fields(args)...)...)
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != code || !regexp.MustCompile("(?s)"+want).Match(out) {
		return fmt.Errorf("check %s: want %d and %s, got %d and:\n%s", args, code, want, got, out)
	}
	return nil
}

func (c *cluster) awaitCheck(args string, code int, want string) {
	c.must(harness.UntilDone(c.bound(), func() error { return c.checkPrints(args, code, want) }))
}

func TestCheckCommand(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 4, nil, "--zone=a")
	c.awaitCheck("", 0, "no quorum if zone a fails.*The cluster is healthy")
	c.awaitCheck("--stop n2 --json", 0, `"ok":true`)
	c.must(c.checkPrints("--stop a", 1, "not safe to stop n1,n2,n3"))
	c.must(c.checkPrints("--stop n9", 1, "no member has"))
	c.must(c.checkPrints("--stop=", 1, "no member has"))

	// No retry: the dead node's last report is still fresh.
	c.must(c.Nodes[2].Lose())
	c.must(c.checkPrints("--stop n2", 1, "n3 does not respond.*Blocker: the system shard.*not safe to stop n2"))
	c.awaitCheck("--stop n3", 0, "It is safe to stop n3")

	c.must(c.Nodes[1].Lose())
	c.must(c.checkPrints("", 1, "the system shard and shards 2,3,4,5: no quorum, with 1 of 3 voters responding\n  Remedy: start n2,n3;"))
}

func TestCheckReportsMissingBackups(t *testing.T) {
	t.Parallel()
	destination := filepath.Join(t.TempDir(), "backups")
	if err := os.WriteFile(destination, nil, 0o600); err != nil { // not a directory
		t.Fatal(err)
	}
	c := newCluster(t, 1, nil, "--backup-url="+destination, "--backup-interval=1s", "--allow-empty-cluster")
	c.awaitCheck("", 1, "Problem: the cluster has no verified backup")
	c.awaitCheck("--stop n2", 0, "It is safe")
	c.must(os.Remove(destination))
	c.must(os.MkdirAll(destination, 0o700))
	c.awaitCheck("", 0, "is healthy")
}

func TestCheckCommandWithAuth(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil, "--bcrypt-cost=4")
	must := func(_ any, err error) { t.Helper(); c.must(err) }
	must(c.clients[0].UserAdd(c.bound(), "root", "secret"))
	must(c.clients[0].UserGrantRole(c.bound(), "root", "root"))
	must(c.clients[0].AuthEnable(c.bound()))
	c.must(c.checkPrints("", 1, "root role"))
	c.awaitCheck("--user root:secret", 0, "is healthy")
	c.must(c.Nodes[1].Lose())
	c.must(c.Nodes[2].Lose())
	c.awaitCheck("--user root:secret --command-timeout 1s --endpoints "+c.Nodes[0].Client+","+c.Nodes[1].Client, 1,
		"is up, but has no quorum, which a password login needs.*refuses connections")
}

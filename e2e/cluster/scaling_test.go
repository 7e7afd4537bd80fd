//go:build integration

package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// TestScalingPage runs the commands of docs/operate/membership.md for automatic membership. TestOperations and TestSecurityGuide run the others.
func TestScalingPage(t *testing.T) {
	t.Parallel()
	hosts := harness.FreeHosts(t)
	page := harness.OpenPage(t, "operate/membership.md", "10.0.0.", hosts)
	page.Only(func(block string) bool { return block == "remove" || strings.HasPrefix(block, "auto-") })
	if err := os.WriteFile(filepath.Join(page.Dir, "cluster.token"), []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	start := func(i int) *harness.Started {
		return page.Launch("auto-start", "name=node-0", fmt.Sprint("name=node-", i), "host=10.0.0.1", fmt.Sprint("host=10.0.0.", i+1),
			"state auto", fmt.Sprintf("state auto --log-outputs node-%d.log", i))
	}
	expect := func(out, pattern string) {
		t.Helper()
		if !regexp.MustCompile(pattern).MatchString(out) {
			t.Errorf("want %q in:\n%s", pattern, out)
		}
	}
	start(0)
	second, third := start(1), start(2)
	page.Run("auto-ready")
	c := harness.Dial(t, hosts+"1:2379")
	defer c.Close()
	written := writeAlong(t, c)

	// The only endpoint is the node that leaves.
	expect(page.Run("remove", "node-2 --endpoints 10.0.0.1", "node-2 --endpoints 10.0.0.3"), "removed node-2")
	if third.Wait() == nil {
		t.Error("a removed node exited with status 0")
	}
	start(2)
	expect(page.Run("remove"), `(?s)already removed.*node-2 +- +excluded`)
	page.Run("auto-allow")
	page.Run("auto-ready")
	var logs []byte
	for i := range 2 {
		log, err := os.ReadFile(filepath.Join(page.Dir, fmt.Sprintf("node-%d.log", i)))
		if err != nil {
			t.Fatal(err)
		}
		logs = append(logs, log...)
	}
	expect(string(logs), `audit.*MemberJoin.*node-2.*remote.*result\W+ok`)

	written()
	second.Kill() // it is still listed as up, but must go first
	expect(page.Run("auto-scale", "--from 3", "--from 4"), `(?s)removed node-1.*removed node-2`)
	expect(page.Run("remove"), `node-3 +- +excluded`)
	expect(page.Run("auto-scale", "node 1 --from 3", "node 2"), "node-1 may join again")
	page.AllRun()
}

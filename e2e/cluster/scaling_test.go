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
)

// TestScalingPage runs the commands of docs/operate/membership.md for automatic membership. TestOperations runs the others.
func TestScalingPage(t *testing.T) {
	t.Parallel()
	g := openGuide(t, "membership.md")
	g.Only(func(block string) bool {
		return slices.Contains([]string{"start", "verify", "remove", "ready-added"}, block) || strings.HasPrefix(block, "auto-")
	})
	numbered := strings.NewReplacer("n1=", "node-0=", "n2=", "node-1=", "n3=", "node-2=")
	settings := func(i int) (changes []string) {
		for _, line := range g.settings("membership.md", "auto") {
			changes = append(changes, numbered.Replace(line))
		}
		return append(changes, fmt.Sprint("name: node-", i-1), fmt.Sprintf("log-outputs: [node-%d.log]", i-1))
	}
	expect := func(out, pattern string) {
		t.Helper()
		if !regexp.MustCompile(pattern).MatchString(out) {
			t.Errorf("want %q in:\n%s", pattern, out)
		}
	}
	nodes := g.startAll(settings)
	second, third := nodes[2], nodes[3]
	written := writeAlong(t, g.dial(1))

	// The only endpoint is the node that leaves.
	g.manageThrough(1)
	expect(g.Run("remove", "latchkey member remove n3", "ETCDCTL_ENDPOINTS=https://10.0.0.3:2379 latchkey member remove node-2"), "removed node-2")
	if third.Wait() == nil {
		t.Error("a removed node exited with status 0")
	}
	g.start(3, settings(3)...)
	expect(g.Run("remove", "n3", "node-2"), `(?s)already removed.*node-2 +- +excluded`)
	g.Run("auto-allow", "n3", "node-2")
	g.Run("ready-added", "10.0.0.4", "10.0.0.3")
	var logs []byte
	for i := range 2 {
		log, err := os.ReadFile(filepath.Join(g.Dir, fmt.Sprintf("node-%d.log", i)))
		if err != nil {
			t.Fatal(err)
		}
		logs = append(logs, log...)
	}
	expect(string(logs), `audit.*MemberJoin.*node-2.*remote.*result\W+ok`)

	written()
	second.Kill() // it is still listed as up, but must go first
	expect(g.Run("auto-scale", "--from 3", "--from 4"), `(?s)removed node-1.*removed node-2`)
	expect(g.Run("remove", "n3", "node-2"), `node-3 +- +excluded`)
	expect(g.Run("auto-scale", "node 1 --from 3", "node 2"), "node-1 may join again")
	g.AllRun()
}

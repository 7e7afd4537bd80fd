//go:build integration

package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestSecurityGuide runs the commands of docs/operate/security.md: three nodes with TLS and
// authentication, locks taken by a restricted user, a backup, and the rotation of the CA and the token.
// It then replaces a node as docs/operate/membership.md shows.
func TestSecurityGuide(t *testing.T) {
	t.Parallel()
	g := openGuide(t, "security.md")
	nodes := g.startAll(unchanged)
	expect := func(want, block string, replace ...string) {
		t.Helper()
		if out := g.Run(block, replace...); !strings.Contains(out, want) {
			t.Errorf("%s printed %q, want %q", block, out, want)
		}
	}
	expect("Authentication Enabled", "enable-auth")
	g.Run("add-user")
	expect("locked\n", "lock")
	expect("permission denied", "lock", "jobs/nightly -- echo locked", "other -- true || true")
	expect(`"acquired":true`, "http")
	g.Run("add-oncall")
	expect("The cluster is healthy", "oncall")

	g.Define("shell", "export ETCDCTL_USER=root:root-password; SCRIPT")
	shell := func(script string) string { return g.Run("shell", "SCRIPT", script) }
	await := func(command string) { shell("until " + command + "; do sleep 0.2; done") }
	expect("Snapshot saved", "shell", "SCRIPT", "ETCDCTL_ENDPOINTS=https://10.0.0.1:2379 etcdctl snapshot save backup.db")

	g.Run("ca", "umask 077", "mkdir next; cd next", "CN=latchkey-ca", "CN=next-ca")
	g.Run("certificates", "umask 077", "cd next")
	shell("cat next/ca.crt >>ca.crt")
	holder := g.Launch("lock", "jobs/nightly -- echo locked", "jobs/held -- sh -c 'touch held; until test -e release; do sleep 0.1; done'")
	await("test -e held")
	for i := range nodes {
		shell(fmt.Sprintf("cp next/*.%d.{crt,key} .", i))
		await("etcdctl endpoint health")
	}
	shell("cp next/ca.crt next/ca.key .")
	g.Run("token")
	// The first restarted node must connect to two that started with the old CA.
	for i := 1; i <= 3; i++ {
		await(fmt.Sprint("latchkey check --stop n", i))
		nodes[i].Stop()
		nodes[i] = g.start(i, "change-cluster-token: true")
		if i == 1 {
			await("{ latchkey check || true; } | grep 'n2 has another token, n3 has another token'")
		}
	}
	await("latchkey check")
	shell("touch release")
	if err := holder.Wait(); err != nil {
		t.Errorf("the holder lost its lock: %v", err)
	}
	g.Only(func(block string) bool { return !slices.Contains([]string{"check-stop", "restart", "compact"}, block) }) // TestOperations runs those
	g.AllRun()

	nodes[3].Stop()
	g.Include("operate/membership.md")
	g.Env = append(g.Env, "ETCDCTL_USER=root:root-password")
	g.RunAgain("remove")
	g.add(4, false)
	if out := g.verify(); !strings.Contains(out, " n4 ") {
		t.Errorf("members: %s", out)
	}
}

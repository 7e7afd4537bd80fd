//go:build integration

package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// TestSecurityGuide runs the commands of docs/operate/security.md: three nodes with TLS and
// authentication, locks taken by a restricted user, a backup, and the rotation of the CA and the token.
// It then replaces a node as docs/operate/membership.md shows.
func TestSecurityGuide(t *testing.T) {
	t.Parallel()
	hosts := harness.FreeHosts(t)
	page := harness.OpenPage(t, "operate/security.md", "10.0.0.", hosts)
	page.Run("certificates")
	var stops [3]func()
	start := func(i int, replace ...string) {
		stops[i] = page.Start("start-tls", append(replace, "name=n1", fmt.Sprint("name=n", i+1), "host=10.0.0.1", fmt.Sprint("host=10.0.0.", i+1))...)
	}
	for i := range stops {
		start(i)
	}
	// Later blocks run in the shell that exported these variables.
	for line := range strings.Lines(page.Run("connect", "; done", "; done; env")) {
		if strings.HasPrefix(line, "ETCDCTL_") {
			page.Env = append(page.Env, strings.TrimSpace(line))
		}
	}
	expect := func(want, block string, replace ...string) {
		t.Helper()
		if out := page.Run(block, replace...); !strings.Contains(out, want) {
			t.Errorf("%s printed %q, want %q", block, out, want)
		}
	}
	expect("locked\n", "verify")
	expect("Authentication Enabled", "enable-auth")
	page.Run("add-user")
	expect("locked\n", "lock")
	expect("permission denied", "lock", "jobs/nightly -- echo locked", "other -- true || true")
	expect(`"acquired":true`, "http")
	expect("Snapshot saved", "backup-tls")

	// shell runs a script in place of a block.
	shell := func(script string) string {
		return page.Run("lock", "ETCDCTL_USER=worker:worker-password latchkey lock jobs/nightly -- echo locked", "export ETCDCTL_USER=root:root-password; "+script)
	}
	await := func(command string) { shell("until " + command + "; do sleep 0.2; done") }
	page.Run("certificates", "umask 077", "mkdir next; cd next", "CN=latchkey-ca", "CN=next-ca")
	shell("cat next/ca.crt >>ca.crt")
	holder := page.Launch("lock", "jobs/nightly -- echo locked", "jobs/held -- sh -c 'touch held; until test -e release; do sleep 0.1; done'")
	await("test -e held")
	for i := range stops {
		shell(fmt.Sprintf("cp next/*.%d.{crt,key} .", i+1))
		await("etcdctl endpoint health")
	}
	shell("cp next/ca.crt next/cluster.token .")
	// The first restarted node must connect to two that started with the old CA.
	for i, stop := range stops {
		await(fmt.Sprint("latchkey check --stop n", i+1))
		stop()
		start(i, "latchkey --name", "latchkey --change-cluster-token --name")
		if i == 0 {
			await("{ latchkey check || true; } | grep 'n2 has another token, n3 has another token'")
		}
	}
	await("latchkey check")
	shell("touch release")
	if err := holder.Wait(); err != nil {
		t.Errorf("the holder lost its lock: %v", err)
	}
	page.AllRun()

	shell("cp next/ca.key .")
	stops[2]()
	replaceWithTLS(t, page, hosts)
}

// replaceWithTLS replaces the stopped node n3 of the security page's cluster.
func replaceWithTLS(t *testing.T, security *harness.Page, hosts string) {
	t.Helper()
	page := harness.OpenPage(t, "operate/membership.md", "10.0.0.", hosts)
	page.Only(func(block string) bool { return strings.HasPrefix(block, "tls-") })
	page.Dir = security.Dir
	page.Env = append(page.Env, "ETCDCTL_USER=root:root-password", "ETCDCTL_CACERT=ca.crt",
		fmt.Sprintf("ETCDCTL_ENDPOINTS=https://%[1]s1:2379,https://%[1]s2:2379", hosts))
	page.Run("tls-certificate")
	page.RunAgain("tls-remove")
	page.RunAgain("tls-add")
	page.Start("tls-start")
	if out := page.Run("tls-verify"); strings.Count(out, " started ") != 3 || !strings.Contains(out, " n4 ") {
		t.Errorf("members: %s", out)
	}
	page.AllRun()
}

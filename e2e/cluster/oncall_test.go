//go:build integration

package cluster

import (
	"regexp"
	"strings"
	"testing"
)

// inspections are commands that a read-only user may run, with patterns of their output.
var inspections = map[string]string{
	"check":                   "The cluster is healthy",
	"check --stop n2 --json":  `"ok":true`,
	"member list":             "n3",
	"shard list":              `"m"`,
	"placement status":        "n3",
	"placement plan":          ".",
	"quota list":              `"jobs/"`,
	"usage":                   `"jobs/"`,
	"usage --writes-only":     `"root"`,
	"upgrade status":          "n3",
	"locks ls":                "jobs/held",
	"locks show jobs/held":    "holder",
	"locks expired":           ".",
	"undo find jobs/deleted/": "REVISION",
}

// TestReadOnlyUserRunsCommands runs the commands as the read-only user of docs/operate/security.md, with a password,
// a token and a certificate, and finally without a quorum.
func TestReadOnlyUserRunsCommands(t *testing.T) {
	t.Parallel()
	g := openGuide(t, "security.md")
	for host, user := range map[string]string{"10.0.0.7": "root", "10.0.0.8": "alice", "10.0.0.9": "worker"} {
		g.Run("certificates", "10.0.0.1 10.0.0.2 10.0.0.3", host, "CN=latchkey-node", "CN="+user, "$host.", user+".")
	}
	g.Run("certificates", "10.0.0.1 10.0.0.2 10.0.0.3", "10.0.0.6", "CN=latchkey-node", "O=unnamed", "$host.", "unnamed.")
	g.Env = append(g.Env, "LATCHKEY_CLIENT_CERT_AUTH=true", "LATCHKEY_TRUSTED_CA_FILE=ca.crt", "ETCDCTL_CERT=root.crt", "ETCDCTL_KEY=root.key")
	nodes := g.startAll(func(int) []string { return []string{"initial-splits: m", "bcrypt-cost: 4"} })
	for _, block := range []string{"enable-auth", "add-user", "add-oncall"} {
		g.Run(block)
	}
	g.Define("shell", "SCRIPT")
	revision := g.Run("shell", "SCRIPT", `etcdctl put jobs/deleted/k v -w fields | sed -n 's/^"Revision" : //p'`)
	g.Run("shell", "SCRIPT", "etcdctl del jobs/deleted/k; latchkey quota set jobs/ --keys 100")
	g.Launch("shell", "SCRIPT", "exec latchkey lock jobs/held -- sh -c 'touch held; exec sleep infinity'")
	g.Run("shell", "SCRIPT", "until test -e held && latchkey check; do sleep 0.2; done")

	const (
		certificate = "ETCDCTL_CERT=alice.crt ETCDCTL_KEY=alice.key"
		narrow      = "ETCDCTL_CERT=worker.crt ETCDCTL_KEY=worker.key"
		password    = narrow + " ETCDCTL_USER=alice:alice-password" // the login replaces the certificate's user
		denied      = "permission denied: the user needs read permission for all keys, or the root role\n$"
	)
	run := func(login, command string, succeeds bool, want string) {
		t.Helper()
		out, failed := strings.CutSuffix(g.Run("shell", "SCRIPT", login+" latchkey "+command+" || echo failed"), "failed\n")
		if failed == succeeds || !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%s latchkey %s: failed: %t, want %q in:\n%s", login, command, failed, want, out)
		}
	}
	const logIn = `curl -fsS --cacert ca.crt --cert unnamed.crt --key unnamed.key https://10.0.0.1:2379/v3/auth/authenticate ` +
		`-d '{"name":"alice","password":"alice-password"}' | sed -E 's/.*"token": *"([^"]+)".*/\1/'`
	token := narrow + " ETCDCTL_AUTH_JWT_TOKEN=" + strings.TrimSpace(g.Run("shell", "SCRIPT", logIn))
	for command, want := range inspections {
		for _, login := range []string{password, token, certificate} {
			run(login, command, true, want)
		}
	}
	run(certificate, "undo plan jobs/deleted/ --output plan --revision "+strings.TrimSpace(revision), true, "jobs/deleted/k")
	for _, command := range []string{"check", "member list", "shard list", "placement status", "quota list", "usage", "upgrade status"} {
		run(narrow, command, false, denied)
	}
	for _, command := range []string{
		"shard split x", "placement pause", "placement drain n1", "quota remove jobs/", "member remove n3", "upgrade finalize",
	} {
		run(certificate, command, false, "permission denied; pass --user with a user that has the root role")
	}
	run(certificate, "snapshot save backup", false, "permission denied")
	run(certificate, "lock jobs/other -- true", false, "permission denied")

	nodes[2].Kill()
	nodes[3].Kill()
	g.manageThrough(1)
	run(certificate, "check", false, "no quorum, with 1 of 3 voters responding")
	run(certificate, "member list --json", true, `"stale":true`)
	run(certificate, "usage", true, "could not reach a quorum")
	run(narrow, "check", false, denied)
}

//go:build integration

package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// TestSecurityGuide runs the commands of docs/security.md: three nodes with TLS and
// authentication, locks taken by a restricted user, and a backup.
func TestSecurityGuide(t *testing.T) {
	t.Parallel()
	page := harness.OpenPage(t, "security.md", "10.0.0.", harness.FreeHosts(t))
	page.Run("certificates")
	for i := 1; i <= 3; i++ {
		page.Start("start-tls", "name=n1", fmt.Sprint("name=n", i), "host=10.0.0.1", fmt.Sprint("host=10.0.0.", i))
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
	expect("Authentication Enabled", "enable-auth")
	page.Run("add-user")
	expect("locked\n", "lock")
	expect("permission denied", "lock", "jobs/nightly -- echo locked", "other -- true || true")
	expect(`"acquired":true`, "http")
	expect("Snapshot saved", "backup-tls")
	page.AllRun()
}

//go:build clients

package fencing

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// TestTypeScriptProgram runs the PostgreSQL program of docs/develop/typescript.md on an empty database.
func TestTypeScriptProgram(t *testing.T) {
	t.Parallel()
	db, _, jdbcURL := postgresForAllLanguages(t)
	client, err := harness.TypeScript()
	harness.Must(t, "typescript", err)
	page, err := os.ReadFile("../../docs/develop/typescript.md")
	harness.Must(t, "read the page", err)
	program := string(regexp.MustCompile("(?ms)^```js fenced\n(.*?)^```").FindSubmatch(page)[1])
	program = strings.ReplaceAll(program, "127.0.0.1:2379", harness.NewProcess(t).Addr)

	dir := t.TempDir()
	script, modules := filepath.Join(dir, "fenced.mjs"), filepath.Join(dir, "node_modules")
	harness.Must(t, dir, errors.Join(
		os.WriteFile(script, []byte(program), 0o600),
		os.Mkdir(modules, 0o700),
		os.Symlink(client, filepath.Join(modules, "latchkey-client")),
		os.Symlink(filepath.Join(client, "node_modules", "pg"), filepath.Join(modules, "pg"))))
	run := func(wantOwner string) (string, error) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "node", script)
		cmd.Env = append(os.Environ(), "DSN="+strings.TrimPrefix(jdbcURL, "jdbc:"))
		out, err := cmd.CombinedOutput()
		var owner string
		harness.Must(t, string(out), db.QueryRowContext(t.Context(), `SELECT owner FROM account WHERE id = 7`).Scan(&owner))
		if owner != wantOwner {
			t.Errorf("the owner is %q, want %q: %s", owner, wantOwner, out)
		}
		return string(out), err
	}
	out, err := run("dave")
	harness.Must(t, out, err)

	_, err = db.ExecContext(t.Context(), `UPDATE latchkey_fence SET last_fencing_token = last_fencing_token + 1000000 WHERE resource = 'accounts/7';
		UPDATE account SET owner = 'nobody'`)
	harness.Must(t, "imitate a later holder", err)
	if out, err := run("nobody"); err == nil || !strings.Contains(out, "StaleTokenError: stale fencing token") {
		t.Errorf("with a stale token: %v: %s", err, out)
	}

	// The program pauses inside its transaction until PostgreSQL ends the connection. It must survive, and get an error.
	_, err = db.ExecContext(t.Context(), `DELETE FROM latchkey_fence`)
	harness.Must(t, "forget the later holder", err)
	paused := strings.NewReplacer(
		`await db.query("COMMIT");`, `await db.query("SET idle_in_transaction_session_timeout = 1");
			await new Promise((resolve) => db.once("end", resolve));
			await db.query("COMMIT");`,
		"});\nawait pool.end();", "}).catch((error) => console.log(`caught ${error}`));\nawait pool.end();",
	).Replace(program)
	harness.Must(t, script, os.WriteFile(script, []byte(paused), 0o600))
	if out, err := run("nobody"); err != nil || !strings.Contains(out, "idle-in-transaction timeout") || !strings.Contains(out, "caught ") {
		t.Errorf("after a timeout of the transaction: %v: %s", err, out)
	}
}

//go:build clients

package fencing

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// TestPostgreSQLPrograms runs the programs in examples/fencing with the schema of docs/develop/fencing.md.
func TestPostgreSQLPrograms(t *testing.T) {
	t.Parallel()
	db, dsn, jdbcURL := postgresForAllLanguages(t)
	execute := func(statements string) {
		t.Helper()
		_, err := db.ExecContext(t.Context(), statements)
		harness.Must(t, statements, err)
	}
	execute(blocks(t, "sql")[0])

	node := harness.NewProcess(t)
	save := func(language, name string) string {
		t.Helper()
		source, err := os.ReadFile("../../examples/fencing/" + name)
		program := string(harness.Must(t, source, err))
		unindented := func(code string) string { return strings.Join(strings.Fields(code), " ") }
		if found := blocks(t, language); len(found) != 1 || !strings.Contains(unindented(program), unindented(found[0])) {
			t.Errorf("docs/develop/fencing.md must have one excerpt of %s, but has %q", name, found)
		}
		file := filepath.Join(t.TempDir(), name)
		harness.Must(t, file, os.WriteFile(file, []byte(strings.ReplaceAll(program, "127.0.0.1:2379", node.Addr)), 0o600))
		return file
	}
	java, err := harness.Java(save("java", "Fenced.java"), "/usr/share/java/postgresql.jar")
	harness.Must(t, "java", err)
	// Each program writes another owner.
	programs := map[string][]string{
		"alice": {"go", "run", save("go", "main.go")},
		"bob":   {"/usr/bin/python3", "-B", save("python", "fenced.py")},
		"carol": append(java, jdbcURL),
	}
	run := func(command []string, wantOwner string) (string, error) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
		cmd.Env = append(os.Environ(), "DSN="+dsn, "PYTHONPATH=../../clients/python/src")
		out, err := cmd.CombinedOutput()
		var owner string
		harness.Must(t, "read the owner", db.QueryRowContext(t.Context(), `SELECT owner FROM account WHERE id = 7`).Scan(&owner))
		if owner != wantOwner {
			t.Errorf("after %v, the owner is %q, want %q: %s", command, owner, wantOwner, out)
		}
		return string(out), err
	}
	for owner, command := range programs {
		if out, err := run(command, owner); err != nil {
			t.Errorf("%v: %v: %s", command, err, out)
		}
	}

	// All programs must use this resource, or they would not fence each other.
	execute(`UPDATE latchkey_fence SET last_fencing_token = last_fencing_token + 1000000 WHERE resource = 'accounts/7';
		UPDATE account SET owner = 'nobody'`)
	for _, command := range programs {
		if out, err := run(command, "nobody"); err == nil || !strings.Contains(out, "a later holder has written") {
			t.Errorf("%v with a stale token: %v: %s", command, err, out)
		}
	}
}

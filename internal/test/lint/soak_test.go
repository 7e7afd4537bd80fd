//go:build integration

package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// soakShell runs commands in dir with the functions of .ci/soak, and returns the words of their last line.
func soakShell(t *testing.T, dir, commands string) []string {
	t.Helper()
	script, err := filepath.Abs("../../../.ci/soak")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", `source "$0"; `+commands, script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", commands, err, out)
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	return strings.Fields(lines[len(lines)-1])
}

func TestSoakNextChoosesTheOldestPass(t *testing.T) {
	dir := t.TempDir()
	rows := []string{"# A comment.", "soak-removed 1999-01-01T00:00Z a 1", "fuzz 2000-01-01T09:00Z a 1", "soak-race 2000-01-01T10:00Z a 1"}
	for _, step := range soakShell(t, dir, `mkdir .ci; echo "${soak_steps[*]}"`) {
		if step != "fuzz" && step != "soak-race" && step != "soak-deb" {
			rows = append(rows, step+" 2001-01-01T00:00Z a 1")
		}
	}
	if err := os.WriteFile(filepath.Join(dir, ".ci", "soak-passes"), []byte(strings.Join(rows, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ pass, next string }{
		{"lint b", "soak-deb"}, // it has never passed
		{"soak-deb b-dirty", "soak-deb"},
		{"soak-deb b", "fuzz"},
		{"fuzz b", "soak-race"},
		{"soak_race b", "soak-packages"},
	} {
		if got := soakShell(t, dir, "record_soak_pass "+c.pass+" 90; next_soak_step")[0]; got != c.next {
			t.Errorf("after the pass %q, the next step is %s, want %s", c.pass, got, c.next)
		}
	}
}

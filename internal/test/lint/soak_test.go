//go:build integration

package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestSoakNextChoosesTheOldestPass(t *testing.T) {
	bin := t.TempDir()
	shell := func(command string) []string {
		cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", `source ../../../.ci/soak; bin=$0; `+command, bin)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
		return strings.Fields(string(out))
	}
	steps := shell(`echo "${soak_steps[*]}"`)
	others := strings.Join(steps[2:], " passed 1 s\n") + " passed 1 s\n"
	var results string
	for _, c := range []struct{ added, next string }{
		{"", steps[0]},
		{others + steps[0] + " passed 1 s\n", steps[1]},
		{steps[1] + " FAILED 1 s\n", steps[1]},
		{steps[1] + " passed 1 s\n", steps[2]},
		{steps[2] + " passed 1 s\n", steps[3]},
	} {
		results += c.added
		if err := os.WriteFile(filepath.Join(bin, "results"), []byte(results), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := shell("next_soak_step")[0]; got != c.next {
			t.Errorf("after %q, the next step is %s, want %s", c.added, got, c.next)
		}
	}
}

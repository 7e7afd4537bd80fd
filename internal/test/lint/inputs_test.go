//go:build integration

package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// checkout is a small repository in which .ci/inputs runs steps.
type checkout struct {
	t        *testing.T
	dir, bin string
}

func newCheckout(t *testing.T) checkout {
	t.Helper()
	c := checkout{t: t, dir: t.TempDir(), bin: t.TempDir()}
	c.change(`git init --quiet; mkdir -p docs/develop clients/java clients/python
		touch server.go README.md docs/develop/java.md docs/develop/python.md clients/java/A.java clients/python/a.py
		echo '*.log' >.gitignore; git add .; git -c user.name=Test -c user.email=test@localhost commit --quiet --no-gpg-sign -m First`)
	return c
}

func (c checkout) shell(script string, args ...string) (string, error) {
	cmd := exec.CommandContext(c.t.Context(), "bash", append([]string{"-euo", "pipefail", "-c", script, "bash"}, args...)...)
	cmd.Dir = c.dir
	// In a git hook, git's variables would point at the real repository.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "GIT_") })
	cmd.Env = append(cmd.Env, "bin="+c.bin, "scratch="+c.t.TempDir(), "inputs="+filepath.Join(root(c.t), ".ci", "inputs"))
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (c checkout) change(script string) {
	c.t.Helper()
	if out, err := c.shell(script); err != nil {
		c.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// run runs a step that consists of a command. maySkip is "true" or "false". It returns "passed", "failed" or "skipped".
func (c checkout) run(step, maySkip, command string) string {
	out, err := c.shell(`source "$inputs"; step=$1 may_skip=$2 command=$3
		body() { eval "$command"; }
		run_unless_passed body
		if $skipped; then echo skipped; else echo passed; fi`, step, maySkip, command)
	if err != nil {
		c.t.Logf("%s: %v: %s", command, err, out)
		return "failed"
	}
	return out
}

func TestStepIsSkippedOnlyWithTheSameInputs(t *testing.T) {
	c := newCheckout(t)
	for _, tc := range []struct{ change, step, want string }{
		{"", "python", "passed"},
		{"", "python", "skipped"},
		{"", "java", "passed"},
		{"", "lint", "passed"},
		{"", "lint", "passed"},
		{"touch server.go run.log", "python", "skipped"},
		{"echo 1 | tee README.md docs/develop/java.md clients/java/A.java", "python", "skipped"},
		{"", "java", "passed"},
		{"echo 1 >clients/python/a.py", "python", "passed"},
		{"echo 1 >docs/develop/python.md", "python", "passed"},
		{"echo 1 >server.go", "python", "passed"},
		{"chmod +x server.go", "python", "passed"},
		{"mkdir new; touch new/file", "python", "passed"},
		{"rm server.go", "python", "passed"},
		{"git add --all; git -c user.name=Test -c user.email=test@localhost commit --quiet --no-gpg-sign -m Second", "python", "skipped"},
	} {
		c.change(tc.change)
		if got := c.run(tc.step, "true", "true"); got != tc.want {
			t.Fatalf("after %q, %s has %s, want %s", tc.change, tc.step, got, tc.want)
		}
	}
	t.Setenv("LATCHKEY_TEST_SEED", "another")
	if got := c.run("python", "true", "true"); got != "passed" {
		t.Errorf("with another seed, the step has %s", got)
	}
}

func TestFailedStepIsNotSkipped(t *testing.T) {
	c := newCheckout(t)
	for i, tc := range []struct{ maySkip, command, want string }{
		{"true", "false; true", "failed"},
		{"true", "true", "passed"},
		{"false", "false", "failed"},
		{"true", "true", "passed"},
	} {
		if got := c.run("python", tc.maySkip, tc.command); got != tc.want {
			t.Fatalf("run %d has %s, want %s", i+1, got, tc.want)
		}
	}
}

func TestStepSeesOnlyItsInputs(t *testing.T) {
	c := newCheckout(t)
	c.change("echo uncommitted >clients/python/a.py")
	for command, want := range map[string]string{
		"cat server.go docs/develop/python.md":                 "passed",
		"grep -q uncommitted clients/python/a.py":              "passed",
		"git grep -q uncommitted HEAD":                         "passed",
		"git cat-file -e HEAD~:README.md # an earlier release": "passed",
		"cat README.md":            "failed",
		"cat docs/develop/java.md": "failed",
		"cat clients/java/A.java":  "failed",
	} {
		if got := c.run("python", "false", command); got != want {
			t.Errorf("%s has %s, want %s", command, got, want)
		}
	}
}

func TestStepsCopyFollowsTheCheckout(t *testing.T) {
	c := newCheckout(t)
	if got := c.run("python", "false", "touch -d 2020-01-01 server.go; touch stray stray.log; echo 1 >.gitignore"); got != "passed" {
		t.Fatalf("the first run has %s", got)
	}
	c.change("echo 1 >clients/python/a.py; git rm --quiet docs/develop/python.md")
	for _, command := range []string{
		"test -s clients/python/a.py", "test ! -e docs/develop/python.md", "test ! -e stray", "test ! -e stray.log", "grep -q log .gitignore",
		`test "$(date -r server.go +%Y)" = 2020`,
	} {
		if got := c.run("python", "false", command); got != "passed" {
			t.Errorf("%s has %s", command, got)
		}
	}
}

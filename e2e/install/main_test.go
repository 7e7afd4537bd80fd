//go:build integration && deploy

package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

const root = "../.."

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }

// user follows a page of the manual, with a git configuration, a Go configuration and a module cache of their own.
type user struct {
	*harness.Page

	t *testing.T
}

func newUser(t *testing.T, page string) *user {
	t.Helper()
	home := t.TempDir()
	repository := filepath.Join(home, "latchkey.git")
	output(t, root, nil, "git", "init", "--quiet", "--bare", "--initial-branch=main", repository)
	output(t, repository, nil, "git", "fetch", "--quiet", "--no-tags", "--update-shallow", absolute(t, root), "HEAD:refs/heads/main")

	u := &user{Page: harness.ReadPage(t, page, "GIT_URL", "file://"+repository), t: t}
	u.Timeout = 15 * time.Minute // an empty build cache
	u.Env = []string{
		"GIT_CONFIG_GLOBAL=" + filepath.Join(home, "gitconfig"),
		// If a command forgets to name the repository, git must not try the module path's host.
		"GIT_ALLOW_PROTOCOL=file",
		"GOENV=" + filepath.Join(home, "goenv"),
		"GOPATH=" + filepath.Join(home, "go"),
		"GOMODCACHE=" + filepath.Join(home, "modules"),
		"GOBIN=",
		"GOFLAGS=" + goEnv(t, "GOFLAGS") + " -modcacherw -buildvcs=auto", // the latter is Go's default, which a machine may have changed
		"GOTOOLCHAIN=local",
		// The machine's module cache serves the dependencies that it has.
		"GOPROXY=file://" + goEnv(t, "GOMODCACHE") + "/cache/download," + goEnv(t, "GOPROXY"),
		"GOSUMDB=off",
	}
	return u
}

// run runs a program in the user's folder, and returns its output.
func (u *user) run(name string, args ...string) string {
	u.t.Helper()
	return output(u.t, u.Dir, u.Env, name, args...)
}

// write creates a file in the user's folder.
func (u *user) write(name, text string) {
	u.t.Helper()
	harness.Must(u.t, name, os.WriteFile(filepath.Join(u.Dir, name), []byte(text), 0o600))
}

// saveExample saves a page's first program in a language, which takes a lock, and starts a node for it.
func (u *user) saveExample(name, page, language string) {
	u.t.Helper()
	program := example(u.t, page, language)
	address := regexp.MustCompile(`(localhost|127\.0\.0\.1):2379`)
	if !address.MatchString(program) {
		u.t.Fatalf("the program of %s names no node:\n%s", page, program)
	}
	u.write(name, address.ReplaceAllString(program, harness.NewProcess(u.t).Addr))
}

// example returns a page's first program in a language.
func example(t *testing.T, page, language string) string {
	t.Helper()
	found := regexp.MustCompile("(?ms)^```" + language + "\n(.*?)^```").FindStringSubmatch(read(t, "docs/"+page))
	if found == nil {
		t.Fatalf("%s has no %s block", page, language)
	}
	return found[1]
}

func wantToken(t *testing.T, out string) {
	t.Helper()
	if !regexp.MustCompile(`fencing token \d+`).MatchString(out) {
		t.Errorf("the program printed no fencing token: %s", out)
	}
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	return string(harness.Must(t, text, err))
}

func absolute(t *testing.T, path string) string {
	t.Helper()
	path, err := filepath.Abs(path)
	return harness.Must(t, path, err)
}

func goEnv(t *testing.T, name string) string {
	t.Helper()
	return output(t, root, nil, "go", "env", name)
}

func output(t *testing.T, dir string, env []string, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v: %s", cmd, err, out)
	}
	return strings.TrimSpace(string(out))
}

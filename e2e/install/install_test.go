//go:build integration && deploy

package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	installPage = "operate/install.md"
	module      = "github.com/latchkey-db/latchkey"
)

func TestServerFromAClone(t *testing.T) {
	u := newUser(t, installPage)
	u.Run("clone")
	commit := output(t, root, nil, "git", "rev-parse", "--short=7", "HEAD")
	if out := u.Run("build"); !strings.Contains(out, commit) {
		t.Errorf("latchkey version does not name the commit %s: %s", commit, out)
	}
}

func TestGoModules(t *testing.T) {
	u := newUser(t, installPage)
	u.Run("go-setup")
	u.Run("clone")
	source := filepath.Join(u.Dir, "latchkey")
	// newModule starts a module in a new folder. The user's settings and module cache stay.
	newModule := func(t *testing.T) *user {
		t.Helper()
		next := newUser(t, installPage)
		next.Env = u.Env
		next.run("go", "mod", "init", "example.com/app")
		return next
	}

	t.Run("client", func(t *testing.T) {
		u := newModule(t)
		u.saveExample("main.go", "getting-started.md", "go")
		u.Run("go-client")
		u.run("go", "mod", "tidy")
		wantToken(t, u.run("go", "run", "."))
	})

	for name, program := range map[string]string{
		"gocronlock": example(t, "develop/jobs.md", "go"),
		"k8slock":    read(t, "adapters/k8slock/examples/election/main.go"),
	} {
		// The page's skeleton imports what the reader's code will use.
		if name == "gocronlock" {
			program += "var _ = []any{fmt.Sprint, time.Now, gocron.NewScheduler, gocronlock.NewLocker, client.Dial}\n"
		}
		build := func(u *user) {
			u.write("main.go", program)
			u.run("go", "mod", "tidy")
			u.run("go", "build")
		}
		t.Run(name+" from a folder", func(t *testing.T) {
			u := newModule(t)
			u.Run("go-folder", "/path/to/latchkey", source)
			u.Run("go-folder-adapter", "/path/to/latchkey", source, "adapters/gocronlock", "adapters/"+name)
			build(u)
		})
		if output(t, root, nil, "git", "rev-parse", "--is-shallow-repository") == "true" {
			t.Logf("not fetching %s with git: a shallow clone lacks the commit that it requires", name)
			continue
		}
		t.Run(name+" from git", func(t *testing.T) {
			u := newModule(t)
			// Alone, the adapter gets the commit of the client that its go.mod requires. If it does
			// not compile with that commit, require a newer one, as CONTRIBUTING.md describes.
			u.Run("go-adapter", "adapters/gocronlock", "adapters/"+name)
			build(u)
			u.Run("go-client")
			build(u)
			commit := output(t, root, nil, "git", "rev-parse", "--short=12", "HEAD")
			if got := u.run("go", "list", "-m", module); !strings.HasSuffix(got, commit) {
				t.Errorf("the module has %s, want the commit %s", got, commit)
			}
		})
	}
}

func TestPythonClient(t *testing.T) {
	u := newUser(t, "develop/python.md")
	// The environment sees the machine's flit and h11, so pip needs no package index. For pip, "0" turns the isolation off.
	u.run("python3", "-m", "venv", "--system-site-packages", "venv")
	bin := filepath.Join(u.Dir, "venv", "bin")
	u.Env = append(u.Env, "PATH="+bin+":"+os.Getenv("PATH"), "PYTHONPATH=", "PIP_NO_INDEX=1", "PIP_NO_BUILD_ISOLATION=0", "PIP_NO_CACHE_DIR=1")
	u.Run("install")
	u.saveExample("example.py", "develop/python.md", "python")
	wantToken(t, u.run(filepath.Join(bin, "python"), "example.py"))
}

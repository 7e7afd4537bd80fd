//go:build integration

package clients

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/e2e/rig"
)

const defaultAddr = "127.0.0.1:2379"

// blocks returns the code blocks in a language of README.md and then docs/getting-started.md.
func blocks(t *testing.T, language string) []string {
	t.Helper()
	readme := append(must(os.ReadFile("../../README.md")), must(os.ReadFile("../../docs/getting-started.md"))...)
	var found []string
	for _, m := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```").FindAllSubmatch(readme, -1) {
		found = append(found, string(m[1]))
	}
	if len(found) == 0 {
		t.Fatalf("found no %s block", language)
	}
	return found
}

// block returns the first shell block that starts with a prefix.
func block(t *testing.T, prefix string) string {
	t.Helper()
	scripts := blocks(t, "sh")
	i := slices.IndexFunc(scripts, func(b string) bool { return strings.HasPrefix(b, prefix) })
	if i < 0 {
		t.Fatalf("no commands start with %q", prefix)
	}
	return scripts[i]
}

// The quick start starts a server, and runs a command under a lock.
func TestReadmeStart(t *testing.T) {
	scripts := blocks(t, "sh")
	url := "http://" + harness.FreeAddr(t)
	env := append(os.Environ(), "ETCDCTL_ENDPOINTS="+url)
	cmd := exec.Command("bash", "-euc", scripts[0])
	cmd.Dir = filepath.Join("..", "..")
	cmd.Env = append(slices.Clone(env), "LATCHKEY_DATA_DIR="+filepath.Join(t.TempDir(), "data"),
		"LATCHKEY_LISTEN_CLIENT_URLS="+url, "LATCHKEY_ADVERTISE_CLIENT_URLS="+url, "LATCHKEY_LISTEN_PEER_URLS="+rig.AnyPeerURL)
	// The shell does not pass signals on: the group gets them.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		_ = cmd.Wait()
	}()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/health", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		if resp, err := http.DefaultClient.Do(req); err == nil {
			_ = resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				break
			}
		}
		select {
		case <-ctx.Done():
			t.Fatalf("no healthy server: %s", &out)
		case <-time.After(50 * time.Millisecond):
		}
	}
	lock := exec.CommandContext(ctx, "bash", "-euc", scripts[1])
	lock.Dir, lock.Env = cmd.Dir, env
	if out, err := lock.CombinedOutput(); err != nil || !regexp.MustCompile(`^fencing token \d+\n$`).Match(out) {
		t.Errorf("%s: %v: %s", scripts[1], err, out)
	}
}

// The lock in docs/getting-started.md runs, and prints a token.
func TestReadmeLock(t *testing.T) {
	p := harness.NewProcess(t)
	// The first block is the README's excerpt of examples/mutex.
	program := strings.ReplaceAll(blocks(t, "go")[2], defaultAddr, p.Addr)
	path := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(path, []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	var last int64
	for range 2 {
		out, err := exec.Command("go", "run", path).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		var token int64
		if _, err := fmt.Sscanf(string(out), "fencing token %d", &token); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if token <= last {
			t.Errorf("token %d after %d", token, last)
		}
		last = token
	}
}

// The etcdctl commands in docs/getting-started.md do what they say.
func TestReadmeEtcdctl(t *testing.T) {
	p := harness.NewProcess(t)
	dir, err := harness.Etcdctl()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", "-euc", block(t, "etcdctl "))
	cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "ETCDCTL_ENDPOINTS="+p.Addr)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, want := range []string{"greeting\nhello", "granted with TTL(60s)", "have the lock with token ", "SUCCESS", p.Addr} {
		if !strings.Contains(string(out), want) {
			t.Errorf("no %q in:\n%s", want, out)
		}
	}
	c := p.Client()
	defer c.Close()
	r, err := c.Get(t.Context(), "greeting")
	if err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "goodbye" {
		t.Errorf("greeting is %v, %v", r, err)
	}
}

// The commands in docs/getting-started.md start three nodes that serve each other's keys.
func TestReadmeThreeNodes(t *testing.T) {
	dir := t.TempDir()
	harness.Must(t, "link", os.Symlink(must(harness.Server()), filepath.Join(dir, "latchkey")))
	env := append(os.Environ(), "PATH="+dir+":"+must(harness.Etcdctl())+":"+os.Getenv("PATH"))
	dev, ports := startDev(t, block(t, "latchkey dev"), env)
	out := runScript(t, ports.Replace(block(t, "all=")), env)
	for _, want := range append([]string{"greeting\nhello from the first node", "IS LEADER"}, dev.Endpoints...) {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in:\n%s", want, out)
		}
	}
	if n := strings.Count(out, " started "); n != 3 {
		t.Errorf("%d members have started:\n%s", n, out)
	}
}

// startDev runs a page's command for latchkey dev on free ports. It also returns the replacement of the default ports.
func startDev(t *testing.T, script string, env []string) (*harness.Dev, *strings.Replacer) {
	t.Helper()
	cmd := exec.Command("bash", "-euc", "exec "+strings.TrimSpace(script)+" --port 0")
	cmd.Dir, cmd.Env = filepath.Join("..", ".."), env
	// go run does not pass signals on: the group gets them.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	// The harness signals only the first process. This covers a failed start.
	t.Cleanup(func() {
		if t.Failed() && cmd.Process != nil {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGINT)
		}
	})
	dev := harness.StartDevCommand(t, cmd)
	t.Cleanup(func() {
		if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGINT); err != nil {
			t.Error(err)
		}
		dev.Wait()
	})
	if len(dev.Endpoints) != 3 {
		t.Fatalf("the endpoints are %q", dev.Endpoints)
	}
	return dev, strings.NewReplacer(defaultAddr, dev.Endpoints[0], "127.0.0.1:2381", dev.Endpoints[1], "127.0.0.1:2383", dev.Endpoints[2])
}

// runScript runs commands in the repository's root, and returns their output. The time limit allows for compilation.
func runScript(t *testing.T, script string, env []string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euc", script)
	cmd.Dir, cmd.Env = filepath.Join("..", ".."), env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

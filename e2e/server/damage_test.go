//go:build integration

package server

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/releases"
)

// used is the length of a file without the zeros that preallocate it.
func used(b []byte) int { return len(bytes.TrimRight(b, "\x00")) }

// damages change a file's content; nil removes the file.
var damages = map[string]func([]byte) []byte{
	"missing": func([]byte) []byte { return nil },
	"empty":   func(b []byte) []byte { return b[:0] },
	"zeroed":  func(b []byte) []byte { return make([]byte, len(b)) },
	"halved":  func(b []byte) []byte { return b[:used(b)/2] },
	"flipped": func(b []byte) []byte { b[used(b)/2] ^= 4; return b },
}

func damage(t *testing.T, path string, change func([]byte) []byte) {
	t.Helper()
	b, err := os.ReadFile(path)
	succeed(t, err)
	if b = change(b); b == nil {
		succeed(t, os.Remove(path))
	} else {
		succeed(t, os.WriteFile(path, b, 0o600))
	}
}

// copyOf returns a process, not yet started, on a copy of a data directory.
func copyOf(t *testing.T, dir string) *harness.Process {
	t.Helper()
	p := &harness.Process{T: t, Dir: filepath.Join(t.TempDir(), "data"), Addr: harness.FreeAddr(t), Args: []string{"--election-timeout=100", "--heartbeat-interval=10"}}
	succeed(t, os.CopyFS(p.Dir, os.DirFS(dir)))
	t.Cleanup(func() {
		if p.Cmd != nil {
			p.Kill()
		}
	})
	return p
}

func newestLog(t *testing.T, dir, pattern string) string {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, pattern, "*.log"))
	if err != nil || len(logs) == 0 {
		t.Fatalf("no log: %v", err)
	}
	return slices.Max(logs)
}

// putKeys writes keys with a prefix, and adds them to acked.
func putKeys(t *testing.T, p *harness.Process, acked map[string]string, prefix string, n, size int) {
	t.Helper()
	c := p.Client()
	defer c.Close()
	value, random := make([]byte, size), rand.NewChaCha8([32]byte{})
	for i := range n {
		random.Read(value)
		_, err := c.Put(t.Context(), fmt.Sprint(prefix, i), string(value))
		succeed(t, err)
		acked[fmt.Sprint(prefix, i)] = string(value)
	}
}

func readKeys(ctx context.Context, c *clientv3.Client) (map[string]string, error) {
	resp, err := c.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	got := make(map[string]string)
	for _, kv := range resp.Kvs {
		got[string(kv.Key)] = string(kv.Value)
	}
	return got, nil
}

func wantKeys(t *testing.T, p *harness.Process, want map[string]string) {
	t.Helper()
	c := p.Client()
	defer c.Close()
	if got, err := readKeys(t.Context(), c); err != nil || !maps.Equal(got, want) {
		t.Fatalf("the node serves %d keys, want the %d acknowledged ones: %v", len(got), len(want), err)
	}
}

func runLatchkey(t *testing.T, args ...string) (string, error) {
	t.Helper()
	bin, err := harness.Server()
	succeed(t, err)
	out, err := exec.CommandContext(t.Context(), bin, args...).CombinedOutput()
	return string(out), err
}

// restored starts a node from a backup.
func restored(t *testing.T, backup string) *harness.Process {
	t.Helper()
	p := &harness.Process{T: t, Dir: filepath.Join(t.TempDir(), "data"), Addr: harness.FreeAddr(t)}
	if out, err := runLatchkey(t, "snapshot", "restore", backup, "--data-dir", p.Dir); err != nil {
		t.Fatalf("restore: %v: %s", err, out)
	}
	p.Start()
	t.Cleanup(func() {
		if p.Cmd != nil {
			p.Kill()
		}
	})
	return p
}

// recovered starts a node from what `latchkey recover` finds in a directory, and returns the command's output.
func recovered(t *testing.T, dir string, flags ...string) (*harness.Process, string) {
	t.Helper()
	backup := filepath.Join(t.TempDir(), "backup")
	out, err := runLatchkey(t, append([]string{"recover", dir, "--output", backup}, flags...)...)
	if err != nil {
		t.Fatalf("recover: %v: %s", err, out)
	}
	return restored(t, backup), out
}

// The directory has keys that only the state holds, keys in a sealed segment, and keys only in the newest one.
func TestEveryDamagedFile(t *testing.T) {
	acked := make(map[string]string)
	first := harness.NewProcess(t)
	putKeys(t, first, acked, "restored", 20, 100)
	succeed(t, first.Terminate())
	p, _ := recovered(t, first.Dir)
	putKeys(t, p, acked, "flushed", 20, 100)
	succeed(t, p.Terminate())
	p.Start()
	putKeys(t, p, acked, "sealed", 6, 400_000)
	p.Restart()
	putKeys(t, p, acked, "newest", 20, 100)
	p.Kill()
	if logs, _ := filepath.Glob(filepath.Join(p.Dir, "raft/data/log/*.log")); len(logs) < 2 {
		t.Fatalf("the test did not reach its precondition: segments %q", logs)
	}
	succeed(t, fs.WalkDir(os.DirFS(p.Dir), ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		for name, change := range damages {
			if err == nil && (info.Size() > 0 || name == "missing") {
				t.Run(strings.ReplaceAll(file, "/", "_")+"/"+name, func(t *testing.T) {
					t.Parallel()
					damaged := copyOf(t, p.Dir)
					damage(t, filepath.Join(damaged.Dir, file), change)
					servesAllOrStops(t, damaged, acked, filepath.Base(file))
				})
			}
		}
		return err
	}))
}

func servesAllOrStops(t *testing.T, p *harness.Process, acked map[string]string, file string) {
	t.Helper()
	code, out := p.RunUntil(func(ctx context.Context, c *clientv3.Client) bool {
		got, err := readKeys(ctx, c)
		if err == nil && !maps.Equal(got, acked) {
			t.Errorf("the node serves %d keys, want the %d acknowledged ones", len(got), len(acked))
		}
		return err == nil
	})
	// Pebble names a missing table by its number, and a missing marker has no known name.
	name, _, _ := strings.Cut(strings.TrimSuffix(file, ".sst"), ".0000")
	out = strings.ReplaceAll(out, p.Dir, "DIR") // the test's name is in that path
	if code != 0 && (code != 1 || !strings.Contains(out, name) || !strings.Contains(out, "replace the node")) {
		t.Errorf("exit status %d without the file and the remedy:\n%s", code, out)
	}
}

// A crash during a write leaves the fsynced offset from before that write.
func TestTornWriteIsDiscarded(t *testing.T) {
	t.Parallel()
	acked := make(map[string]string)
	p := harness.NewProcess(t)
	putKeys(t, p, acked, "k", 20, 100)
	marker := filepath.Join(p.Dir, "raft/data/log/SYNCED")
	before, err := os.ReadFile(marker)
	succeed(t, err)
	putKeys(t, p, map[string]string{}, "torn", 1, 100_000)
	p.Kill()
	succeed(t, os.WriteFile(marker, before, 0o600))
	log := newestLog(t, p.Dir, "raft/data/log")
	damage(t, log, damages["halved"])
	p.Start()
	wantKeys(t, p, acked)
	p.Kill()
	if !strings.Contains(p.Log.String(), filepath.Base(log)) {
		t.Errorf("the log does not name the torn file:\n%s", p.Log)
	}
}

func TestRecoverFromADamagedLog(t *testing.T) {
	t.Parallel()
	flushed := make(map[string]string)
	p := harness.NewProcess(t)
	putKeys(t, p, flushed, "flushed", 20, 100)
	succeed(t, p.Terminate())
	p.Start()
	all := maps.Clone(flushed)
	putKeys(t, p, all, "logged", 100, 1000)
	p.Kill()
	for name, least := range map[string]int{"missing": 20, "zeroed": 20, "halved": 60, "flipped": 60} {
		t.Run(name, func(t *testing.T) {
			dir := copyOf(t, p.Dir).Dir
			damage(t, newestLog(t, dir, "raft/data/log"), damages[name])
			if out, err := runLatchkey(t, "recover", dir, "--output", filepath.Join(t.TempDir(), "b")); err == nil ||
				!strings.Contains(out, "--drop-damaged") || strings.Contains(out, "empty directory") {
				t.Errorf("without the flag: %v: %s", err, out)
			}
			back, out := recovered(t, dir, "--drop-damaged")
			if !strings.Contains(out, "DAMAGED") || strings.Contains(out, "no acknowledged write is missing") {
				t.Errorf("the loss is not reported: %s", out)
			}
			c := back.Client()
			defer c.Close()
			got, err := readKeys(t.Context(), c)
			succeed(t, err)
			prefix := maps.Clone(flushed)
			for i := range len(got) - len(flushed) {
				prefix[fmt.Sprint("logged", i)] = all[fmt.Sprint("logged", i)]
			}
			if len(got) < least || !maps.Equal(got, prefix) {
				t.Errorf("recovered %d keys, want a prefix of the writes with at least %d", len(got), least)
			}
		})
	}
}

func TestRecoverWithoutSpace(t *testing.T) {
	t.Parallel()
	p, small := harness.NewProcess(t), t.TempDir()
	putKeys(t, p, map[string]string{}, "k", 8, 400_000)
	succeed(t, p.Terminate())
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", small).CombinedOutput(); err != nil {
		t.Fatalf("mount a volume, which needs root: %v: %s", err, out)
	}
	defer exec.Command("umount", small).Run()
	out, err := runLatchkey(t, "recover", p.Dir, "--output", filepath.Join(small, "backup"))
	if left, _ := os.ReadDir(small); err == nil || !strings.Contains(out, " MiB ") || strings.Contains(out, "omit") || len(left) > 0 {
		t.Errorf("%v, leaving %v: %s", err, left, out)
	}
}

func TestRecoverFromAReadOnlyMount(t *testing.T) {
	t.Parallel()
	p, mount, acked := harness.NewProcess(t), t.TempDir(), make(map[string]string)
	putKeys(t, p, acked, "flushed", 20, 100)
	succeed(t, p.Terminate())
	p.Start()
	putKeys(t, p, acked, "logged", 20, 100)
	if out, err := exec.Command("mount", "-o", "bind,ro", p.Dir, mount).CombinedOutput(); err != nil {
		t.Fatalf("mount a volume, which needs root: %v: %s", err, out)
	}
	defer exec.Command("umount", mount).Run()
	if out, err := runLatchkey(t, "recover", mount, "--output", filepath.Join(t.TempDir(), "backup")); err == nil || !strings.Contains(out, "in use") {
		t.Errorf("while the node runs: %v: %s", err, out)
	}
	p.Kill()
	node, _ := recovered(t, mount)
	if got, err := readKeys(t.Context(), node.Client()); err != nil || !maps.Equal(got, acked) {
		t.Errorf("recovered %d of %d keys: %v", len(got), len(acked), err)
	}
}

func TestDamagedLogOfFormat1IsNotMigrated(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"flipped", "missing"} {
		p := copyOf(t, releases.Unpack(t, "dc980ad-1node-1shard-killed").DataDir(0))
		log := newestLog(t, p.Dir, "raft/data/*/*/logdb-0")
		damage(t, log, damages[name])
		for range 2 { // the first refusal keeps the evidence
			code, out := p.RunUntil(func(ctx context.Context, c *clientv3.Client) bool {
				_, err := readKeys(ctx, c)
				return err == nil
			})
			if code != 1 || !strings.Contains(out, filepath.Dir(log)) || !strings.Contains(out, "damaged") {
				t.Fatalf("%s: exit status %d:\n%s", name, code, out)
			}
		}
	}
}

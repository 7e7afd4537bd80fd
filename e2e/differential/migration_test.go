//go:build integration

package differential

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// TestMigration runs the commands of docs/operate/migration.md.
func TestMigration(t *testing.T) {
	hosts := harness.FreeHosts(t)
	page := harness.OpenPage(t, "operate/migration.md", "10.0.0.", hosts)
	etcd := startEtcd(t, "etcd", func(c *embed.Config) { c.ListenClientUrls = urls(t, "http://"+hosts+"9:2379") })
	p := &harness.Process{T: t, Dir: filepath.Join(t.TempDir(), "data"), Addr: hosts + "1:2379"}
	p.Start()
	moveByMirror(t, page, etcd, p)
	p.Kill()
	moveLive(t, page, hosts)
	page.AllRun()
}

// moveByMirror moves an etcd's keys to a node.
func moveByMirror(t *testing.T, page *harness.Page, etcd *server, p *harness.Process) {
	t.Helper()
	old := harness.Dial(t, etcd.address)
	defer old.Close()
	lease, err := old.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	for key, value := range map[string]string{"a": "1", "dir/b": "2", "\x00\xff": "binary", "z": ""} {
		mustDo(t, old, clientv3.OpPut(key, value))
	}
	mustDo(t, old, clientv3.OpPut("held", "by a session", clientv3.WithLease(lease.ID)))
	for range 20 {
		mustDo(t, old, clientv3.OpPut("a", "again"))
	}
	page.Define("mirror", `old=10.0.0.9:2379 new=10.0.0.1:2379
etcdctl --endpoints $old make-mirror $new &
until diff -q <(etcdctl --endpoints $old get --from-key "") <(etcdctl --endpoints $new get --from-key ""); do sleep 1; done
kill %1`)
	page.Run("mirror")
	moved := p.Client()
	defer moved.Close()
	want := mustDo(t, old, clientv3.OpGet("\x00", clientv3.WithFromKey())).Get().Kvs
	got := mustDo(t, moved, clientv3.OpGet("\x00", clientv3.WithFromKey())).Get().Kvs
	sameValues(t, got, want)
	for _, kv := range got {
		if kv.Lease != 0 || kv.Version != 1 {
			t.Errorf("%q has lease %d and version %d; docs/operate/migration.md says that neither is carried over", kv.Key, kv.Lease, kv.Version)
		}
	}
	if a := mustDo(t, moved, clientv3.OpGet("a")).Get().Kvs[0]; a.ModRevision >= mustDo(t, old, clientv3.OpGet("a")).Get().Kvs[0].ModRevision {
		t.Errorf("revision %d is not below etcd's; docs/operate/migration.md says that it is", a.ModRevision)
	}
}

func sameValues(t *testing.T, got, want []*mvccpb.KeyValue) {
	t.Helper()
	if len(got) != len(want) || len(got) != 5 {
		t.Fatalf("%d keys were copied of %d", len(got), len(want))
	}
	for i, kv := range got {
		if string(kv.Key) != string(want[i].Key) || string(kv.Value) != string(want[i].Value) {
			t.Errorf("%q = %q, want %q = %q", kv.Key, kv.Value, want[i].Key, want[i].Value)
		}
	}
}

// Latchkey started on the data directory of an etcd refuses, with a flag for the directory and, in etcd's
// working directory, without.
func TestEtcdsDirs(t *testing.T) {
	var dir string
	startEtcd(t, "etcd", func(c *embed.Config) {
		dir = filepath.Join(c.Dir, "n1.etcd")
		c.Dir = dir
	})
	refusesDir(t, dir, "--name", "n1")
	refusesDir(t, dir, "--data-dir", dir)
}

// refusesDir checks that a start in the folder around an etcd's directory is refused and
// leaves nothing.
func refusesDir(t *testing.T, dir string, args ...string) {
	t.Helper()
	bin, err := harness.Server()
	if err != nil {
		t.Fatal(err)
	}
	url := "http://" + harness.FreeAddr(t)
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	cmd := exec.CommandContext(ctx, bin, append(args, "--listen-client-urls", url, "--advertise-client-urls", url)...)
	cmd.Dir = filepath.Dir(dir)
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != 2 || exit.Sys().(syscall.WaitStatus).Signaled() {
		t.Fatalf("started on etcd's directory: %v: %s", err, out)
	}
	for _, want := range []string{"data directory belongs to etcd", "make-mirror", "docs/operate/migration.md"} {
		if !strings.Contains(string(out), want) {
			t.Errorf("the refusal does not say %q: %s", want, out)
		}
	}
	for _, place := range []string{dir, filepath.Dir(dir)} {
		left, err := os.ReadDir(place)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range left {
			if e.Name() != "member" && e.Name() != filepath.Base(dir) {
				t.Errorf("the refused start left %s in %s", e.Name(), place)
			}
		}
	}
}

func mustDo(t *testing.T, c *clientv3.Client, op clientv3.Op) clientv3.OpResponse {
	t.Helper()
	r, err := c.Do(t.Context(), op)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

package dev

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/node/config"
)

func TestSplitsSpreadOrdinaryNames(t *testing.T) {
	splits := Layout{Shards: 4}.splits()
	for want, name := range []string{"/jobs/1", "deploy", "ledger", "report"} {
		if got, _ := slices.BinarySearch(splits, name); got != want {
			t.Errorf("%s is on shard %d of %q, want %d", name, got, splits, want)
		}
	}
}

func TestServerAcceptsEveryLayout(t *testing.T) {
	for shards := 1; shards <= maxShards; shards++ {
		l := Layout{Nodes: 1 + shards%maxNodes, Shards: shards, Port: 21000}
		if splits := l.splits(); !slices.IsSorted(splits) || len(slices.Compact(splits)) != shards-1 {
			t.Errorf("%d shards have the split keys %q", shards, l.splits())
		}
		if c, err := config.Parse(l.serverFlags(l.Nodes-1, "dir"), nil); err != nil {
			t.Errorf("%+v: %v", l, err)
		} else if len(c.Warnings) > 0 {
			t.Errorf("%+v: %v", l, c.Warnings)
		}
	}
}

func TestPorts(t *testing.T) {
	l := Layout{Nodes: 3, Port: 2379}
	if got := l.endpoint(2) + " " + l.peerURL(2); got != "127.0.0.1:2383 http://127.0.0.1:2384" {
		t.Errorf("the third node has %s", got)
	}
}

func TestWithoutSettings(t *testing.T) {
	got := withoutSettings([]string{"ETCD_CONFIG_FILE=f", "HOME=/h", "LATCHKEY_BACKUP_URL=u", "NOTIFY_SOCKET=s", "GOGC=50"})
	if diff := cmp.Diff([]string{"HOME=/h", "GOGC=50"}, got); diff != "" {
		t.Error(diff)
	}
	if withoutSettings(nil) == nil {
		t.Error("a nil environment makes the node inherit every variable")
	}
}

func TestReason(t *testing.T) {
	for log, want := range map[string]string{
		"":                                "the log is empty",
		"first\nlast\n\n":                 "last",
		"first\nlatchkey: no disk\n":      "no disk",
		"panic: oops\n\ngoroutine 1:\n":   "panic: oops",
		"fatal error: out of memory\nx\n": "fatal error: out of memory",
	} {
		if got := reason(log); got != want {
			t.Errorf("reason(%q) = %q, want %q", log, got, want)
		}
	}
}

func TestQuote(t *testing.T) {
	for _, tc := range []struct{ goos, path, want string }{
		{"linux", "/tmp/go-build1/exe/latchkey", "/tmp/go-build1/exe/latchkey"},
		{"darwin", "/Users/o'neil/my $bin/latchkey", `'/Users/o'\''neil/my $bin/latchkey'`},
		{"windows", `C:\bin\latchkey.exe`, `C:\bin\latchkey.exe`},
		{"windows", `C:\Program Files\latchkey.exe`, `"C:\Program Files\latchkey.exe"`},
	} {
		if got := quote(tc.path, tc.goos); got != tc.want {
			t.Errorf("got %s, want %s", got, tc.want)
		}
	}
}

func TestVictimLeadsAShard(t *testing.T) {
	nodes := []*node{{name: "n1"}, {name: "n2"}, {name: "n3"}}
	shards := []*latchkeyv1.Shard{{Leader: &latchkeyv1.Replica{Name: "n1"}}, {Leader: &latchkeyv1.Replica{Name: "n2"}}, {}}
	if got := victim(nodes, shards).name; got != "n2" {
		t.Errorf("got %s, want n2", got)
	}
}

func TestOpenDirectory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "cluster")
	open := func(l Layout, given ...string) (*directory, error) {
		return openDirectory(t.Context(), Config{Layout: l, Dir: path, Given: func(flag string) bool { return slices.Contains(given, flag) }})
	}
	rejects := func(want string, l Layout, given ...string) {
		t.Helper()
		if _, err := open(l, given...); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("%+v with %q: got %v, want %q", l, given, err, want)
		}
	}
	first, err := open(Layout{Nodes: 1, Shards: 2})
	if err != nil {
		t.Fatal(err)
	}
	first.close()

	other := Layout{Nodes: 3, Shards: 4, Port: 21000}
	for _, flag := range []string{"nodes", "shards", "port"} {
		rejects("was created with --nodes 1 --shards 2 --port ", other, flag)
	}
	second, err := open(Layout{Nodes: 3, Shards: 2}, "shards", "port")
	if err != nil || second.layout != first.layout {
		t.Fatalf("got %+v, %v; want %+v", second, err, first.layout)
	}
	second.close()

	os.WriteFile(filepath.Join(path, layoutFile), []byte("{}"), 0o600)
	rejects("is damaged", other)
	path = filepath.Dir(path)
	rejects("is not empty", other)
	if entries, _ := os.ReadDir(path); len(entries) != 1 {
		t.Errorf("an unrelated directory now has %v", entries)
	}
}

// No node listens here, as between the choice of the ports and a node's start or restart.
func TestConcurrentClustersPickDifferentPorts(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	picked := make(map[int]bool)
	for range 60 {
		d, err := openDirectory(t.Context(), Config{Nodes: maxNodes, Shards: 1})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { d.close() })
		for port := d.layout.Port; port < d.layout.Port+2*maxNodes; port++ {
			if picked[port] {
				t.Fatalf("two clusters have picked port %d", port)
			}
			picked[port] = true
		}
	}
}

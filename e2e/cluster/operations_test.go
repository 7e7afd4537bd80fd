//go:build integration

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// TestOperations runs the commands of docs/operate/cluster.md and the pages that continue it: a cluster is started, restarted node by node
// while it is written to, gets other members, is saved, restored as a cluster, recovered from a directory, and restored as a node
// that is alone, which grows.
func TestOperations(t *testing.T) {
	t.Parallel()
	g := openGuide(t, "membership.md", "upgrading.md", "backup.md", "disasters.md")
	// TestScalingPage runs the blocks for automatic membership, and e2e/deploy covers Helm's.
	g.Only(func(block string) bool {
		return !strings.HasPrefix(block, "helm-") && !strings.HasPrefix(block, "auto-")
	})
	nodes := g.startAll(unchanged)
	c := g.dial(1, 2, 3)

	undoes(t, g.Page, c)
	written := writeAlong(t, c)
	restarts := 0
	systemd(t, g.Bin, func() {
		restarts++
		nodes[restarts].Stop()
		nodes[restarts] = g.start(restarts)
	})
	for i := 1; i <= 3; i++ {
		g.RunAgain("check-stop", "n1", fmt.Sprint("n", i))
		g.Run("restart", "host=10.0.0.1", fmt.Sprint("host=10.0.0.", i))
		if restarts != i {
			t.Fatalf("%d restarts, want %d", restarts, i)
		}
	}
	if out := g.Run("version"); !strings.Contains(out, "No upgrade is pending") || !strings.Contains(out, "latchkey_cluster_version ") {
		t.Errorf("versions: %s", out)
	}
	if out := g.Run("compact"); !strings.Contains(out, "compacted revision") {
		t.Errorf("compaction: %s", out)
	}
	g.manageThrough(1)
	members(t, g, nodes[2], nodes[3])
	last := written()
	g.Run("backup")
	nodes[1].Stop()

	g.Run("token")
	restore := func(file, folder string, bump int64) int64 {
		t.Helper()
		dir := func(i int) string { return fmt.Sprintf("%s/n%d.latchkey", folder, i) }
		for i := 1; i <= 3; i++ {
			g.Run("restore", "name=n1 host=10.0.0.1", fmt.Sprintf("name=n%d host=10.0.0.%[1]d", i), "backup.db", file, "/var/lib/latchkey/data", dir(i))
		}
		restored := g.startAll(func(i int) []string { return []string{"data-dir: " + dir(i), "initial-cluster-state: existing"} })
		rev := checkRestored(t, c, last, bump)
		for _, node := range restored {
			node.Stop()
		}
		return rev
	}
	rev := restore("backup.db", "restored", 1_000_000)
	// The directory that is left of the first cluster.
	g.Run("recover", "n3.latchkey", "n1.latchkey")
	restore("recovered.db", "recovered", 1_000_000_000)

	g.Run("restore-one")
	alone := g.Launch("start", "--config-file /etc/latchkey/latchkey.yaml",
		"--data-dir one.latchkey --listen-client-urls http://10.0.0.1:2379 --advertise-client-urls http://10.0.0.1:2379")
	one := harness.Dial(t, g.hosts+"1:2379")
	defer one.Close()
	if now := checkRestored(t, one, last, 0); now <= rev {
		t.Errorf("revision %d after the second restore of a backup, %d after the first", now, rev)
	}
	grows(t, g, alone)
	g.AllRun()
}

// undoes deletes a key and brings it back.
func undoes(t *testing.T, page *harness.Page, c *clientv3.Client) {
	t.Helper()
	put, err := c.Put(t.Context(), "config/a", "1")
	rev := harness.Must(t, put, err).Header.Revision
	_, err = c.Delete(t.Context(), "config/a")
	harness.Must(t, 0, err)
	out := page.Run("undo", "--revision 41", fmt.Sprint("--revision ", rev))
	if again, err := c.Delete(t.Context(), "config/a"); err != nil || again.Deleted != 1 {
		t.Errorf("the key did not return: %v\n%s", err, out)
	}
}

// members runs the commands on members, on a cluster of three nodes of which two are replaced, one that runs and one that is
// lost, and all but the first leave in the end.
func members(t *testing.T, g *guide, second, third *harness.Started) {
	t.Helper()
	deleteData := func(i int) {
		t.Helper()
		if err := os.RemoveAll(filepath.Join(g.Dir, fmt.Sprintf("n%d.latchkey", i))); err != nil {
			t.Fatal(err)
		}
	}
	// removed has a node removed that runs.
	removed := func(i int, s *harness.Started) {
		t.Helper()
		g.RunAgain("remove", "n3", fmt.Sprint("n", i))
		var exit *exec.ExitError
		if err := s.Wait(); !errors.As(err, &exit) || exit.ExitCode() != 1 {
			t.Errorf("a node that was removed ended with %v", err)
		}
		deleteData(i)
	}
	fourth := g.add(4, false)
	removed(3, third)

	second.Kill()
	deleteData(2)
	g.RunAgain("remove", "n3", "n2")
	second = g.add(2, false)

	removed(5, g.add(5, true))

	g.certify(14)
	g.RunAgain("move")
	fourth.Stop()
	fourth = g.start(14, "name: n4", "data-dir: n4.latchkey")
	g.Run("ready-added", "host=10.0.0.4", "host=10.0.0.14")
	list, err := g.dial(14).MemberList(t.Context())
	if err != nil || len(list.Members) != 3 {
		t.Errorf("members %v, %v", list, err)
	}

	removed(4, fourth)
	removed(2, second)
}

// grows moves a node that was started without peer URLs, TLS or a token, and has another join it.
func grows(t *testing.T, g *guide, alone *harness.Started) {
	t.Helper()
	g.Run("move", "name=n4", "unset ETCDCTL_CACERT; ETCDCTL_ENDPOINTS=10.0.0.1:2379 name=default", "10.0.0.14", "10.0.0.1")
	alone.Stop()
	g.start(1, "name: one", "data-dir: one.latchkey", "initial-cluster: one=https://10.0.0.1:2380", "change-cluster-token: true")
	g.Run("ready-added", "10.0.0.4", "10.0.0.1")
	g.add(4, false)
	list, err := g.dial(1).MemberList(t.Context())
	if err != nil || len(list.Members) != 2 || list.Members[0].Name == "" || list.Members[1].Name == "" {
		t.Errorf("members %v, %v", list, err)
	}
}

// writeAlong writes a counter until it is told to stop, and returns the last write.
func writeAlong(t *testing.T, c *clientv3.Client) (stop func() *clientv3.PutResponse) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			_, _ = c.Put(ctx, "counter", strconv.Itoa(i)) // a node that stops ends calls
		}
	})
	return func() *clientv3.PutResponse {
		cancel()
		wg.Wait()
		last, err := c.Put(t.Context(), "counter", "last")
		return harness.Must(t, last, err)
	}
}

// checkRestored checks that the counter is as it was last written, and returns the revision.
func checkRestored(t *testing.T, c *clientv3.Client, last *clientv3.PutResponse, bump int64) int64 {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	got, err := c.Get(ctx, "counter")
	if err != nil {
		t.Fatal(err)
	}
	if len(got.Kvs) != 1 || got.Kvs[0].ModRevision != last.Header.Revision || got.Header.Revision <= last.Header.Revision+bump {
		t.Errorf("restored %v, last written at %d, bumped by %d", got, last.Header.Revision, bump)
	}
	return got.Header.Revision
}

// systemd makes a command systemctl in a folder, which calls restart.
func systemd(t *testing.T, bin string, restart func()) {
	t.Helper()
	socket := filepath.Join(bin, "socket")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { restart() })}
	go func() { _ = server.Serve(l) }() // until it is closed
	t.Cleanup(func() { _ = server.Close() })
	script := "#!/bin/sh\n[ \"$*\" = 'restart latchkey' ] && curl -fsS --unix-socket " + socket + " http://systemd/\n"
	if err := os.WriteFile(filepath.Join(bin, "systemctl"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
}

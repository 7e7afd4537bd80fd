//go:build upgrade && soak

package upgrade

import (
	"crypto/sha256"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// tooOldRelease is the last release that needs a full stop.
	tooOldRelease = sixthRelease
	tooOld        = "the cluster is older than a finalized 1.2"
)

// startOldCluster starts three nodes with two shards, for a parallel test.
func startOldCluster(t *testing.T, r release, args ...string) *oldCluster {
	t.Helper()
	old := r.server(t)
	t.Parallel()
	return startCluster(t, old, faults.Options{Nodes: 3, Later: 1, Args: append(args, "--initial-splits=m", "--initial-cluster-token=secret")})
}

func (c *oldCluster) wantExit(n *faults.Node, message string) {
	c.t.Helper()
	if ended, how := n.Ended(time.Minute); !ended || how == nil || !strings.Contains(n.Log(), message) {
		c.t.Fatalf("%s: ended %v, %v; want an exit with %q", n.Name, ended, how, message)
	}
}

func (c *oldCluster) wantStatus(text string) {
	c.t.Helper()
	if out, err := output(c.now, "upgrade", "status", "--endpoints", c.Nodes[0].Client); err != nil || !strings.Contains(out, text) {
		c.t.Errorf("the status lacks %q: %s, %v", text, out, err)
	}
}

// logSums hashes a stopped node's identity and Raft logs.
func (c *oldCluster) logSums(n *faults.Node) map[string][sha256.Size]byte {
	c.t.Helper()
	sums, dir := make(map[string][sha256.Size]byte), os.DirFS(filepath.Join(c.dir, n.Name))
	for _, root := range []string{"node.json", "raft"} {
		succeed(c.t, fs.WalkDir(dir, root, func(name string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			content, err := fs.ReadFile(dir, name)
			sums[name] = sha256.Sum256(content)
			return err
		}))
	}
	return sums
}

// A node of this build leaves a running cluster of an older release alone, and can return to that release.
func TestRollingUpgradeOfAnOlderClusterIsRefused(t *testing.T) {
	for _, r := range []release{firstRelease, secondRelease, thirdRelease, fourthRelease, fifthRelease, sixthRelease} {
		t.Run(r.String(), func(t *testing.T) {
			c := startOldCluster(t, r)
			n := c.Nodes[0]
			succeed(t, n.Kill())
			c.put(c.Nodes[1], "without n1")
			before := c.logSums(n)
			c.launch(c.now, n)
			c.wantExit(n, tooOld)
			if !maps.Equal(before, c.logSums(n)) {
				t.Error("the node has changed its identity or its Raft logs")
			}
			c.launch(c.old, n)
			succeed(t, c.AwaitHealthy(c.ctx))
			c.put(n, "back")
		})
	}
}

func TestEmptyNodeDoesNotJoinAnOlderCluster(t *testing.T) {
	c := startOldCluster(t, tooOldRelease, "--initial-cluster-state=auto")
	empty := c.Later[0]
	var members []string
	for _, n := range slices.Concat(c.Nodes, c.Later) {
		members = append(members, n.Name+"="+n.Peer())
	}
	empty.AddFlags("--initial-cluster", strings.Join(members, ","))
	c.launch(c.now, empty)
	c.wantExit(empty, tooOld)
	client := harness.Dial(t, c.Nodes[0].Client)
	defer client.Close()
	if list, err := client.MemberList(c.ctx); err != nil || len(list.Members) != len(c.Nodes) {
		t.Errorf("members: %v, %v", list, err)
	}
}

// The members run the latest release, but a dead member has kept the cluster version down.
func TestRollingUpgradeOfAnUnfinishedUpgradeIsRefused(t *testing.T) {
	latest := latestRelease.server(t)
	c := startOldCluster(t, tooOldRelease)
	succeed(t, c.Close())
	c.launch(latest, c.Nodes[:2]...)
	c.put(c.Nodes[1], "latest")
	c.launch(c.now, c.Nodes[0])
	c.wantExit(c.Nodes[0], tooOld)
	c.launch(latest, c.Nodes...)
	c.awaitVersion(latestVersion, c.Nodes...)
}

func TestFullStopWithADeadMember(t *testing.T) {
	c := startOldCluster(t, tooOldRelease)
	locks := &heldLocks{t: t}
	for _, n := range c.Nodes[:2] {
		client := harness.Dial(t, n.Client)
		t.Cleanup(func() { _ = client.Close() })
		locks.clients = append(locks.clients, client)
	}
	locks.check(c.ctx, len(locks.clients))
	c.wantStatus("A rolling upgrade to this binary needs 16")
	succeed(t, c.Close())
	alive, dead := c.Nodes[:2], c.Nodes[2]

	alive[0].AddFlags("--hold-cluster-version")
	c.launch(c.now, alive...)
	c.wantExit(alive[0], "member n1 has --hold-cluster-version")
	alive[0].AddFlags("--hold-cluster-version=false")
	succeed(t, c.Close())

	c.launch(c.now, alive...)
	c.awaitVersion(system.OldestVersion, alive...)
	c.wantStatus("cannot be rolled back")
	locks.check(c.ctx, len(locks.clients))
	c.launch(c.old, dead)
	c.wantExit(dead, "written by a newer version of Latchkey")
	c.put(alive[0], "undisturbed")
	c.launch(c.now, dead)
	c.awaitVersion(system.Version, c.Nodes...)
	locks.release(c.ctx)
}

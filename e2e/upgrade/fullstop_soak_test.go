//go:build upgrade && soak

package upgrade

import (
	"crypto/sha256"
	"errors"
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
	tooOldRelease = seventhRelease
	tooOldVersion = 16

	tooOld           = "the cluster is older than a finalized 1.3"
	waitingForQuorum = "waiting for a quorum"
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

// wantRefusal starts a stopped node with this build, which must exit without a change.
func (c *oldCluster) wantRefusal(n *faults.Node) {
	c.t.Helper()
	before := c.logSums(n)
	c.launch(c.now, n)
	c.wantExit(n, tooOld)
	if !maps.Equal(before, c.logSums(n)) {
		c.t.Errorf("%s has changed its identity or its Raft logs", n.Name)
	}
}

// A node of this build leaves a running cluster of an older release alone, and can return to that release.
func TestRollingUpgradeOfAnOlderClusterIsRefused(t *testing.T) {
	for _, r := range []release{firstRelease, secondRelease, thirdRelease, fourthRelease, fifthRelease, sixthRelease, seventhRelease} {
		t.Run(r.String(), func(t *testing.T) {
			c := startOldCluster(t, r)
			n := c.Nodes[0]
			succeed(t, n.Kill())
			c.put(c.Nodes[1], "without n1")
			c.wantRefusal(n)
			c.launch(c.old, n)
			succeed(t, c.AwaitHealthy(c.ctx))
			c.put(n, "back")
		})
	}
}

// A node that waits for a quorum does not report its version yet. The raise would stop it for good.
func TestStartingNodeOfAnOlderClusterPreventsTheRaise(t *testing.T) {
	c := startOldCluster(t, tooOldRelease)
	succeed(t, c.Close())
	starting := c.Nodes[2]
	starting.AddFlags("--experimental-initial-corrupt-check") // or it would soon serve from local data
	earlier := strings.Count(starting.Log(), waitingForQuorum)
	c.launch(c.old, starting)
	succeed(t, harness.UntilDone(c.ctx, func() error {
		if strings.Count(starting.Log(), waitingForQuorum) <= earlier {
			return errors.New("the old node does not wait for a quorum")
		}
		return nil
	}))
	for _, n := range c.Nodes[:2] {
		c.wantRefusal(n)
	}
	c.launch(c.old, c.Nodes[:2]...)
	c.awaitVersion(tooOldVersion, c.Nodes...)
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

// The members run the latest release, but a dead member or a hold has kept the cluster version down. The refusal
// leaves the way open both to a rollback and to the end of that upgrade.
func TestRollingUpgradeOfAnUnfinishedUpgradeIsRefused(t *testing.T) {
	for name, tc := range map[string]struct {
		alive int
		flag  string
	}{
		"a dead member": {2, "--hold-cluster-version=false"},
		"a hold":        {3, "--hold-cluster-version"},
	} {
		t.Run(name, func(t *testing.T) {
			latest := latestRelease.server(t)
			c := startOldCluster(t, tooOldRelease, tc.flag)
			succeed(t, c.Close())
			n, alive := c.Nodes[0], c.Nodes[:tc.alive]
			c.launch(latest, alive...)
			c.put(c.Nodes[1], "latest")
			for _, flag := range []string{"--hold-cluster-version", "--hold-cluster-version=false"} {
				succeed(t, n.Kill())
				n.AddFlags(flag)
				c.wantRefusal(n)
			}
			c.launch(c.old, n)
			c.awaitVersion(tooOldVersion, alive...)

			c.launch(latest, c.Nodes...)
			succeed(t, harness.UntilDone(c.ctx, func() error {
				_, err := output(latest, "upgrade", "finalize", "--endpoints", n.Client)
				return err
			}))
			c.awaitVersion(latestVersion, c.Nodes...)
			_, err := n.Terminate()
			succeed(t, err)
			c.launch(c.now, n)
			c.awaitVersion(latestVersion, n)
		})
	}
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
	c.wantStatus("A rolling upgrade to this binary needs 17")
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

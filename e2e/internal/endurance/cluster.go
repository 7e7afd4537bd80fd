// Package endurance runs a mixed load under faults on a cluster with all features at once: TLS, authentication, quotas,
// scheduled backups, automatic membership, resharding and replica moves. See docs/design/testing.md.
package endurance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// Nodes is the size of the cluster. With a factor of 3, one shard can lose its quorum while the others keep theirs.
const Nodes = 6

// launcher runs a node's own script, which is named by the value of --name.
const launcher = `#!/bin/sh
for arg; do
  if [ "$previous" = --name ]; then . "$0-$arg"; fi
  previous=$arg
done
echo "the arguments lack --name" >&2
exit 2
`

// patience bounds an operation on a cluster without a fault.
const patience = 2 * time.Minute

// Cluster is a running cluster with all features on.
type Cluster struct {
	*faults.Cluster

	t    *testing.T
	dir  string
	gear *faults.Gear
	seed uint64
	// admins and users have a client of each node. The admins are root by certificate, and the users log in with a password.
	admins, users []*clientv3.Client
	// locks are the Go clients, and anchor is a lock that one of them holds for the whole run.
	locks  []*client.Client
	anchor *client.Grant
	// usages has one sample per round.
	usages []usage
}

// Start starts a cluster of a server binary, and stops it when the test ends. It fails if the machine cannot inject every fault.
func Start(t *testing.T, binary string) *Cluster {
	t.Helper()
	c := &Cluster{t: t, dir: t.TempDir(), seed: testenv.Seed(t)}
	kinds, left, err := faults.Choose(faults.Kinds())
	if err != nil || len(left) > 0 {
		t.Fatalf("cannot inject %q: %v", left, err)
	}
	c.gear, err = faults.NewGear(kinds, Nodes+1, c.dir)
	c.must(err)
	t.Cleanup(func() { c.must(c.gear.Close()) })
	c.must(os.Mkdir(c.path("backups"), 0o700))
	c.must(os.WriteFile(c.path("launch"), []byte(launcher), 0o700))
	c.issue("ca", "/CN=ca")
	c.Cluster, err = faults.New(faults.Options{
		Binary: c.path("launch"), Nodes: Nodes, Later: 1, Dir: c.dir, Network: c.gear.Network, Disks: c.gear.Disks,
		PeerTLS: true, TLS: c.identity("root", "/CN=root"), Args: append(c.securityFlags(),
			"--initial-splits="+faults.Splits(4), "--replication-factor=3", "--auto-compaction-retention=0", "--corrupt-check-time=1m",
			"--backup-url="+c.path("backups"), "--backup-interval=20s", fmt.Sprint("--backup-keep=", keptBackups)),
	})
	c.must(err)
	t.Cleanup(c.stop)
	c.certifyNodes()
	for _, n := range slices.Concat(c.Nodes, c.Later) {
		c.Install(n, binary)
	}
	c.await(c.Start)
	c.connect()
	c.setQuotas()
	c.await(func(ctx context.Context) error {
		session, err := c.locks[0].Open(ctx, 3*time.Minute) // longer than any outage
		if err == nil {
			c.anchor, err = session.Acquire(ctx, "anchor")
		}
		return err
	})
	return c
}

// stop kills the nodes, and keeps their logs if the test has failed.
func (c *Cluster) stop() {
	c.must(c.Close())
	if !c.t.Failed() {
		return
	}
	kept, err := os.MkdirTemp("", "latchkey-endurance-")
	c.must(err)
	for _, n := range slices.Concat(c.Nodes, c.Later) {
		_ = os.Rename(c.path(n.Name+".log"), filepath.Join(kept, n.Name+".log")) // a node that never started has none
	}
	c.t.Log("the nodes' logs are in", kept)
}

// Install sets the binary and the further flags of a node's next start.
func (c *Cluster) Install(n *faults.Node, binary string, flags ...string) {
	script := fmt.Sprintf("exec '%s' \"$@\" --initial-cluster-state=auto %s\n", binary, strings.Join(flags, " "))
	c.must(os.WriteFile(c.path("launch-"+n.Name), []byte(script), 0o600))
}

// Restart restarts a node as soon as that is safe.
func (c *Cluster) Restart(n *faults.Node) {
	c.Command("check", "--stop", n.Name)
	_, err := n.Terminate()
	c.must(errors.Join(err, n.Launch()))
	c.await(c.AwaitHealthy)
}

// Rejoin deletes the data of a node, which then replaces its member by itself.
func (c *Cluster) Rejoin() {
	n := c.Nodes[len(c.usages)%Nodes]
	c.Command("check", "--stop", n.Name)
	c.must(errors.Join(n.Lose(), n.Launch()))
	c.await(c.AwaitHealthy)
	c.await(func(context.Context) error {
		if list := c.Command("member", "list"); strings.Contains(list, "replaced") {
			return fmt.Errorf("the old member has not left: %s", list)
		}
		return nil
	})
}

// Command repeats a subcommand of the current binary, as root, until it succeeds. It returns the output.
func (c *Cluster) Command(args ...string) string {
	c.t.Helper()
	binary, err := harness.Server()
	c.must(err)
	var out []byte
	c.await(func(context.Context) error {
		cmd := exec.CommandContext(c.t.Context(), binary, args...)
		cmd.Env = []string{
			"ETCDCTL_ENDPOINTS=" + strings.Join(c.Endpoints(), ","), "ETCDCTL_CACERT=" + c.path("ca.crt"),
			"ETCDCTL_CERT=" + c.path("root.crt"), "ETCDCTL_KEY=" + c.path("root.key"),
		}
		if out, err = cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%q: %w: %s", args, err, out)
		}
		return nil
	})
	return string(out)
}

// await retries an operation, and fails the test if it does not succeed in time.
func (c *Cluster) await(operation func(context.Context) error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	err := operation(ctx)
	for err != nil && timing.Sleep(ctx, 500*time.Millisecond) {
		err = operation(ctx)
	}
	c.must(err)
}

func (c *Cluster) path(name string) string { return filepath.Join(c.dir, name) }

func (c *Cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

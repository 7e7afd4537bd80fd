//go:build upgrade

package upgrade

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// oldCluster is a cluster that an earlier release has created. Its nodes can restart with any binary.
type oldCluster struct {
	*faults.Cluster

	t   *testing.T
	ctx context.Context
	dir string
	// old and now are the binaries of the release and of this build.
	old, now string
}

func startCluster(t *testing.T, old string, o faults.Options) *oldCluster {
	t.Helper()
	c := &oldCluster{t: t, dir: t.TempDir(), old: old}
	var err error
	c.now, err = harness.Server()
	succeed(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	c.ctx = ctx
	o.Binary, o.Dir = filepath.Join(c.dir, "program"), c.dir
	c.Cluster, err = faults.New(o)
	succeed(t, err)
	t.Cleanup(func() {
		succeed(t, c.Close())
		for _, n := range slices.Concat(c.Nodes, c.Later) {
			if t.Failed() {
				t.Logf("log of %s:\n%s", n.Name, n.Log())
			}
		}
	})
	c.launch(c.old, c.Nodes...)
	succeed(t, c.AwaitHealthy(ctx))
	c.put(c.Nodes[0], "first")
	return c
}

// launch restarts nodes with a binary.
func (c *oldCluster) launch(binary string, nodes ...*faults.Node) {
	c.t.Helper()
	program := filepath.Join(c.dir, "program")
	succeed(c.t, os.RemoveAll(program))
	succeed(c.t, os.Symlink(binary, program))
	for _, n := range nodes {
		succeed(c.t, n.Kill())
		succeed(c.t, n.Launch())
	}
}

// put writes to both shards through a node.
func (c *oldCluster) put(n *faults.Node, value string) {
	c.t.Helper()
	client := harness.Dial(c.t, n.Client)
	defer client.Close()
	for _, key := range []string{"a", "z"} {
		succeed(c.t, harness.UntilDone(c.ctx, func() error {
			_, err := client.Put(c.ctx, key, value)
			return err
		}))
	}
}

func (c *oldCluster) awaitVersion(want float64, nodes ...*faults.Node) {
	c.t.Helper()
	for _, n := range nodes {
		succeed(c.t, n.AwaitHealthy(c.ctx))
		for version(c.ctx, c.t, n) != want {
			c.put(n, "waiting")
		}
	}
}

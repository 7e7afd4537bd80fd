//go:build upgrade && soak

package upgrade

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// A change of the token waits for the nodes of release 1.0, and meanwhile allows a rollback.
func TestTokenChangeDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	old, dir := fifthRelease.server(t), t.TempDir()
	now, err := harness.Server()
	succeed(t, err)
	program, changing := filepath.Join(dir, "program"), filepath.Join(dir, "changing")
	succeed(t, os.WriteFile(changing, fmt.Appendf(nil, "#!/bin/sh\nexec '%s' \"$@\" --change-cluster-token --initial-cluster-token=new\n", now), 0o700))
	succeed(t, os.Symlink(old, program))
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := faults.New(faults.Options{Binary: program, Nodes: 3, Dir: dir})
	succeed(t, err)
	defer c.Close()
	succeed(t, c.Start(ctx))
	roll := func(bin, finding string, nodes ...*faults.Node) {
		succeed(t, os.Remove(program))
		succeed(t, os.Symlink(bin, program))
		for _, n := range nodes {
			_, err := n.Terminate()
			succeed(t, err)
			succeed(t, n.Launch())
			succeed(t, c.AwaitHealthy(ctx))
		}
		succeed(t, harness.UntilDone(ctx, func() error {
			if out, _ := exec.CommandContext(ctx, now, "check", "--endpoints", c.Nodes[0].Client).CombinedOutput(); !strings.Contains(string(out), finding) {
				return fmt.Errorf("want %q in: %s", finding, out)
			}
			return nil
		}))
	}
	const waits = " has not finished changing the cluster token: the cluster version is too low"
	roll(changing, "n2"+waits, c.Nodes[:2]...)
	roll(old, "n1"+waits, c.Nodes[1])
	roll(changing, "The cluster is healthy", c.Nodes[1:]...)
}

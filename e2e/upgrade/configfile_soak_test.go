//go:build upgrade && soak

package upgrade

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// unitScript starts a server as the systemd unit does. It moves the flags into a file, and sets the variables of a
// latchkey.env in which every process has another token.
const unitScript = `#!/bin/sh
echo " $*" | sed -E 's/ --([a-z-]+)[ =]/\n\1: /g' >"$0.$$.yaml"
LATCHKEY_HOLD_CLUSTER_VERSION=true LATCHKEY_INITIAL_CLUSTER_TOKEN=token-$$ exec "$0.server" --config-file "$0.$$.yaml"
`

// Releases before 1.1 ignore the variables. After an upgrade, the hold applies, and the tokens do not break the cluster.
func TestUpgradeWithVariablesBesideAFile(t *testing.T) {
	now, err := harness.Server()
	succeed(t, err)
	dir := t.TempDir()
	unit := filepath.Join(dir, "unit")
	succeed(t, os.WriteFile(unit, []byte(unitScript), 0o700))
	succeed(t, os.Symlink(fifthRelease.server(t), unit+".server"))
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c, err := faults.New(faults.Options{Binary: unit, Nodes: 3, Dir: dir})
	succeed(t, err)
	defer c.Close()
	succeed(t, c.Start(ctx))
	const versionOfRelease = 14
	succeed(t, harness.UntilDone(ctx, func() error {
		if v := version(ctx, t, c.Nodes[0]); v != versionOfRelease {
			return fmt.Errorf("the cluster version is %v", v)
		}
		return nil
	}))

	succeed(t, os.Remove(unit+".server"))
	succeed(t, os.Symlink(now, unit+".server"))
	for _, n := range c.Nodes {
		_, err := n.Terminate()
		succeed(t, err)
		succeed(t, n.Launch())
		succeed(t, c.AwaitHealthy(ctx))
		if !strings.Contains(n.Log(), "this cluster has the public default token") {
			t.Fatalf("%s does not warn of the token:\n%s", n.Name, n.Log())
		}
	}
	succeed(t, harness.UntilDone(ctx, func() error {
		out, err := output(now, "upgrade", "status", "--endpoints", c.Nodes[0].Client)
		if err == nil && (strings.Count(out, " true\n") != len(c.Nodes) || !strings.Contains(out, "can be rolled back")) {
			return fmt.Errorf("the upgrade is not held: %s", out)
		}
		return err
	}))
}

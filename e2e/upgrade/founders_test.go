//go:build upgrade

package upgrade

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// A node of release 1.1 can found a cluster with this build. If it is late instead, it exits and can be upgraded.
func TestOlderInitialMember(t *testing.T) {
	t.Parallel()
	old := sixthRelease.server(t)
	now, err := harness.Server()
	succeed(t, err)
	for name, binaries := range map[string][]string{"founder": {old, now, now}, "late": {now, now, old}} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			dir := t.TempDir()
			program := filepath.Join(dir, "program")
			c, err := faults.New(faults.Options{Binary: program, Nodes: 3, Dir: dir})
			succeed(t, err)
			defer c.Close()
			launch := func(n *faults.Node, binary string) {
				succeed(t, os.RemoveAll(program))
				succeed(t, os.Symlink(binary, program))
				succeed(t, n.Launch())
			}
			launch(c.Nodes[0], binaries[0])
			launch(c.Nodes[1], binaries[1])
			succeed(t, c.Nodes[1].AwaitHealthy(ctx))
			last := c.Nodes[2]
			launch(last, binaries[2])
			if binaries[2] == old {
				if ended, how := last.Ended(time.Minute); !ended || how == nil || !strings.Contains(last.Log(), "but this binary supports at most 15") {
					t.Fatalf("ended %v, %v:\n%s", ended, how, last.Log())
				}
				succeed(t, last.Kill())
				launch(last, now)
			}
			succeed(t, c.AwaitHealthy(ctx))
		})
	}
}

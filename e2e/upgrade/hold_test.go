//go:build upgrade

package upgrade

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// Under load, a held cluster is upgraded, splits a shard, replaces a node, and is rolled back. It is then upgraded
// again and finalized, after which the latest release refuses to start.
func TestHoldRollBackAndFinalize(t *testing.T) {
	now, supported := serverOfNextVersion(t)
	old := latestRelease.server(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dir := t.TempDir()
	program, held := filepath.Join(dir, "program"), filepath.Join(dir, "held")
	succeed(t, os.WriteFile(held, fmt.Appendf(nil, "#!/bin/sh\nexec '%s' \"$@\" --hold-cluster-version --backup-url '%s'\n", now, dir), 0o700))
	succeed(t, os.Symlink(old, program))
	args := []string{"--initial-splits", faults.Splits(4), "--corrupt-check-time=500ms"} // a false alarm would fail the locks
	c, err := faults.New(faults.Options{Binary: program, Nodes: 3, Dir: dir, Args: args})
	succeed(t, err)
	defer func() {
		succeed(t, c.Close())
		for _, n := range c.Nodes {
			if t.Failed() {
				t.Logf("log of %s:\n%s", n.Name, n.Log())
			}
		}
	}()
	succeed(t, c.Start(ctx))
	clients, done, err := faults.DialEach(c)
	succeed(t, err)
	defer func() { _ = done() }()
	launch := func(bin string, n *faults.Node) {
		_, err := n.Terminate()
		succeed(t, err)
		succeed(t, os.Remove(program))
		succeed(t, os.Symlink(bin, program))
		succeed(t, n.Launch())
	}
	roll := func(bin string, nodes ...*faults.Node) {
		for _, n := range nodes {
			launch(bin, n)
			succeed(t, c.AwaitHealthy(ctx))
		}
	}
	expect := func(command, want string) {
		t.Helper()
		succeed(t, harness.UntilDone(ctx, func() error {
			out, _ := exec.Command(now, append(strings.Fields(command), "--endpoints", c.Nodes[0].Client)...).CombinedOutput()
			if !regexp.MustCompile(want).Match(out) {
				return fmt.Errorf("%s: want %s in: %s", command, want, out)
			}
			return nil
		}))
	}

	report := &faults.Report{}
	workloads := []faults.Workload{faults.NewChains(report, 3, clients), faults.NewLeases(report, 4, 6, 25*time.Second, clients), faults.NewMutexes(report, 3, clients)}
	work, stop := context.WithCancel(ctx)
	defer stop()
	var wg sync.WaitGroup
	for _, w := range workloads {
		wg.Go(func() { w.Run(work) })
	}
	locks := &heldLocks{t: t, clients: clients}
	locks.check(ctx, len(c.Nodes))
	before, last := version(ctx, t, c.Nodes[0]), c.Nodes[2]

	roll(held, c.Nodes[:2]...)
	expect("upgrade finalize", fmt.Sprintf("n3 supports cluster version %v, not %v", before, supported))
	expect("check --stop n2", "It is safe to stop n2")
	roll(held, last)
	expect("quota set a/ --long-wait 5s", "the cluster version is too low")
	expect("shard split zebra", `"zebra"`)
	succeed(t, last.Lose())
	expect("upgrade finalize", "n3 does not respond")
	succeed(t, c.Leave(ctx, clients[0], last))
	succeed(t, c.Join(ctx, clients[0], last, false))
	expect("upgrade status", fmt.Sprintf(`(n\d +%v +%v +true\n){3}.*can be rolled back`, supported, before))
	locks.check(ctx, len(c.Nodes))
	busy(ctx, t, report)
	succeed(t, harness.UntilDone(ctx, func() error {
		sums, _ := filepath.Glob(filepath.Join(dir, "*.sha256"))
		if len(sums) == 0 {
			return os.ErrNotExist
		}
		_, err := output(old, "snapshot", "status", strings.TrimSuffix(sums[0], ".sha256"))
		return err
	}))

	succeed(t, c.Nodes[0].Kill()) // the old release must also replay a log that the new one did not close
	roll(old, c.Nodes...)
	locks.check(ctx, len(c.Nodes))
	busy(ctx, t, report)

	roll(held, c.Nodes...)
	for range 2 {
		expect("upgrade finalize", fmt.Sprintf("version is %v. No upgrade is pending", supported))
	}
	locks.check(ctx, len(c.Nodes))
	for version(ctx, t, last) != supported {
		locks.check(ctx, len(c.Nodes))
	}
	launch(old, last)
	const refusal = "written by a newer version of Latchkey"
	if ended, how := last.Ended(time.Minute); !ended || how == nil || !strings.Contains(last.Log(), refusal) {
		t.Errorf("a late rollback: ended %v, %v", ended, how)
	}
	succeed(t, last.Kill())
	roll(held, last)
	locks.release(ctx)
	stop()
	wg.Wait()
	for _, w := range workloads {
		w.Check(ctx)
	}
	succeed(t, faults.Compare(ctx, report, clients))
	for _, v := range report.Violations() {
		t.Error(v)
	}
}

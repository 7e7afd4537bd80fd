//go:build upgrade && soak

package upgrade

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// While a node of the second release runs, a replication factor is refused and zones stay out of the log.
// After the upgrade the zones appear, and replicas that the release wrote are dropped while their locks are held.
func TestReplicationFactorAfterUpgrade(t *testing.T) {
	t.Parallel()
	before := secondRelease.server(t)
	now, err := harness.Server()
	succeed(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dir := t.TempDir()
	program, zoned := filepath.Join(dir, "program"), filepath.Join(dir, "zoned")
	succeed(t, os.WriteFile(zoned, fmt.Appendf(nil, "#!/bin/sh\nexec '%s' \"$@\" --zone=east\n", now), 0o700))
	succeed(t, os.Symlink(before, program))
	c, err := faults.New(faults.Options{Binary: program, Nodes: 3, Dir: dir, Args: []string{"--initial-splits", "key"}})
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
	succeed(t, os.Remove(program))
	succeed(t, os.Symlink(zoned, program))
	clients, done, err := faults.DialEach(c)
	succeed(t, err)
	defer func() { _ = done() }()
	locks := &heldLocks{t: t, clients: clients}
	locks.check(ctx, len(c.Nodes))

	admin := latchkeyv1.NewPlacementClient(clients[0].ActiveConnection())
	setFactor := func() error {
		_, err := admin.SetPlacement(ctx, &latchkeyv1.SetPlacementRequest{ReplicationFactor: new(int32(2)), WindowSeconds: new(int64(5))})
		return err
	}
	for i, n := range c.Nodes {
		if i > 0 {
			succeed(t, harness.UntilDone(ctx, func() error {
				if err := setFactor(); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "older version") {
					return fmt.Errorf("a factor while %s is old: %s", n.Name, status.Convert(err))
				}
				return nil
			}))
		}
		_, err := n.Terminate()
		succeed(t, err)
		succeed(t, n.Launch())
		succeed(t, c.AwaitHealthy(ctx))
	}
	succeed(t, harness.UntilDone(ctx, setFactor))
	succeed(t, harness.UntilDone(ctx, func() error {
		s, err := admin.GetPlacement(ctx, &latchkeyv1.GetPlacementRequest{})
		if err == nil && slices.ContainsFunc(s.GetNodes(), func(n *latchkeyv1.PlacementNode) bool { return n.GetZone() != "east" }) {
			err = fmt.Errorf("nodes %v", s.GetNodes())
		}
		return err
	}))
	succeed(t, harness.UntilDone(ctx, func() error {
		list, err := admin.ListShards(ctx, &latchkeyv1.ListShardsRequest{})
		if err == nil && slices.ContainsFunc(list.GetShards(), func(s *latchkeyv1.Shard) bool { return len(s.GetReplicas()) != 2 }) {
			err = fmt.Errorf("shards %v", list.GetShards())
		}
		return err
	}))
	locks.check(ctx, len(c.Nodes))
	locks.release(ctx)
}

//go:build upgrade

package upgrade

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
)

// isOpen reports whether the node's peer port knows the secret of the default token.
func (c *oldCluster) isOpen(n *faults.Node) bool {
	c.t.Helper()
	cfg := peer.Config{Secret: []byte(identity.PeerSecret(config.DefaultClusterToken, "")), Node: 1, Log: slog.New(slog.DiscardHandler), Timeout: 10 * time.Second}
	_, err := peer.Greet(c.ctx, cfg, []string{n.Peer()}, 2)
	refused, ok := errors.AsType[*peer.RefusedError](err)
	if !ok {
		c.t.Fatalf("%s has not rejected an unknown member: %v", n.Name, err)
	}
	return refused.Proved
}

// A cluster with authentication and the default token closes its peer ports after the last node's upgrade. A holder
// keeps its lock, and a node can still roll back.
func TestUpgradeReplacesThePublicSecret(t *testing.T) {
	t.Parallel()
	c := startCluster(t, latestRelease.server(t), faults.Options{Nodes: 3, Args: []string{"--bcrypt-cost=4", "--hold-cluster-version"}})
	anonymous := harness.Dial(t, c.Nodes[0].Client)
	defer anonymous.Close()
	_, err := anonymous.UserAdd(c.ctx, "root", "password")
	succeed(t, err)
	_, err = anonymous.UserGrantRole(c.ctx, "root", "root")
	succeed(t, err)
	_, err = anonymous.AuthEnable(c.ctx)
	succeed(t, err)

	root := asRoot(t, c.Nodes[0])
	session, err := concurrency.NewSession(root, concurrency.WithTTL(60))
	succeed(t, err)
	mutex := concurrency.NewMutex(session, "l")
	succeed(t, mutex.Lock(c.ctx))
	restart := func(binary string, n *faults.Node) {
		_, err := n.Terminate()
		succeed(t, err)
		c.launch(binary, n)
		succeed(t, n.AwaitHealthy(c.ctx))
		succeed(t, harness.UntilDone(c.ctx, func() error {
			resp, err := asRoot(t, n).Txn(c.ctx).If(mutex.IsOwner()).Commit()
			if err == nil && !resp.Succeeded {
				t.Fatalf("the holder has lost its lock after the restart of %s", n.Name)
			}
			return err
		}))
	}

	for _, n := range c.Nodes {
		if !c.isOpen(c.Nodes[0]) {
			t.Fatal("a node has dropped the public secret while a member needs it")
		}
		restart(c.now, n)
	}
	for _, n := range c.Nodes {
		for c.isOpen(n) {
			select {
			case <-time.After(50 * time.Millisecond):
			case <-c.ctx.Done():
				t.Fatalf("%s still accepts the default token", n.Name)
			}
		}
	}
	restart(c.old, c.Nodes[1])
	if c.isOpen(c.Nodes[1]) {
		t.Error("the rollback has brought the public secret back")
	}
}

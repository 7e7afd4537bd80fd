//go:build integration

package node

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/keyring"
)

// changeToken restarts nodes with a token, one at a time.
func (c *cluster) changeToken(token string, machines ...*machine) {
	c.t.Helper()
	for _, m := range machines {
		c.stop(m)
		m.flags = append(m.flags, "--change-cluster-token", "--initial-cluster-token", token)
		c.start(m)
	}
}

// accepts reports whether the node's peer port accepts a token from joining nodes and from members.
func (m *machine) accepts(t *testing.T, token string) (joins, members bool) {
	t.Helper()
	urls := []string{"http://" + m.peers}
	cfg := peer.Config{Secret: []byte(identity.PeerSecret(token, "")), Node: 1, Log: slog.New(slog.DiscardHandler), Timeout: 10 * time.Second}
	_, probed := peer.Probe(t.Context(), cfg, urls, peer.NoCluster)
	cfg.Secret = []byte(identity.PeerSecret(token, m.node.storage.dir.Identity().Salt))
	_, greeted := peer.Greet(t.Context(), cfg, urls, m.idOf())
	return !unproved(probed), !unproved(greeted)
}

// awaitToken waits until the check passes, and expects all nodes to accept only the first token.
func (c *cluster) awaitToken(tokens ...string) {
	c.t.Helper()
	c.finds(true)
	for _, m := range c.machines {
		for i, token := range tokens {
			if joins, members := m.accepts(c.t, token); joins != (i == 0) || members != (i == 0) {
				c.t.Errorf("%s accepts %q from joining nodes: %v, from members: %v", m.name, token, joins, members)
			}
		}
	}
}

func TestTokenChangeWaitsForEveryMember(t *testing.T) {
	t.Parallel()
	c := startRepairing(t)
	m, before := c.machines[2], t.TempDir()
	c.changeToken("new", c.machines[:2]...)
	c.stop(m)
	check(t, os.CopyFS(before, os.DirFS(m.dir)))
	c.finds(false, "n0 has not finished changing the cluster token: n2 does not respond")
	c.changeToken("typo", m)
	c.finds(false, "n2 has another token", "n0 has another token, n1 has another token")
	c.put("k", "v")
	c.changeToken("new\n", m)
	c.awaitToken("new", "secret", "typo")

	c.changeToken("secret\n", m)
	c.finds(false, "has been replaced")
	if joins, members := m.accepts(t, "secret"); joins || members {
		t.Error("a stale configuration has brought the old token back")
	}

	// The identity from before the change returns.
	c.stop(m)
	check(t, os.Rename(filepath.Join(before, "node.json"), filepath.Join(m.dir, "node.json")))
	c.changeToken("new", m)
	c.awaitToken("new", "secret")
}

func TestRepairDuringAndAfterATokenChange(t *testing.T) {
	t.Parallel()
	c := startRepairing(t)
	m := c.machines[1]
	repair := func(total int) {
		c.stop(m)
		m.invert(t, "raft/INSTANCE")
		c.changeToken("new", m)
		c.awaitRepaired(m, total)
	}
	c.changeToken("new", c.machines[0])
	repair(1)
	until(t, "a link to the member with the old token", func() bool { return m.node.mesh.Reached(c.machines[2].idOf()) })
	c.changeToken("new", c.machines[2])
	c.awaitToken("new", "secret")
	repair(2)
	c.awaitToken("new", "secret")
}

func TestExplicitJoinsAndATokenChange(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, secretToken)
	first := c.machines[0]
	c.start(first)
	early, id := c.add("early", true)
	c.changeToken("new", first)
	_, stop := c.waits("cannot join without a token", early)
	stop()
	early.flags = append(early.flags, secretToken)
	_, stop = c.waits("start this node with the new token", early)
	stop()
	c.remove(early, id)
	c.awaitToken("new", "secret")

	c.grow("guest")
	guest := c.machines[1]
	late, _ := c.add("late", true)
	if err := late.launch(nil, secretToken); !errors.Is(err, ErrRefused) {
		t.Fatalf("a join with the old token: %v", err)
	}
	check(t, late.launch(nil, "--initial-cluster-token=new"))
	c.awaitToken("new", "secret")
	for _, m := range []*machine{guest, late} {
		if id := m.node.storage.dir.Identity(); len(id.TokenChanges.Retired) != 1 || id.Format != 7 {
			t.Errorf("%s has format %d and %+v", m.name, id.Format, id.TokenChanges)
		}
	}
}

func TestAutoJoinAfterLeavingTheDefaultToken(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2)
	old, _ := c.divide(1)
	c.start(old...)
	for _, m := range c.machines {
		m.flags = append(m.flags, stateAuto)
	}
	c.changeToken("new", c.machines...)
	c.awaitVoters()
	c.awaitToken("new", config.DefaultClusterToken)
}

func TestAutoRestoreAndATokenChange(t *testing.T) {
	t.Parallel()
	c, dir := newRestoring(t, 3)
	storeBackup(t, dir, time.Hour, backupWith(t, 1, "before"))
	c.start(c.machines...)
	c.changeToken("new", c.machines[0])
	c.lose(c.machines[1])
	c.changeToken("new", c.machines[1])
	c.awaitVoters()
	c.changeToken("new", c.machines[2])
	c.awaitToken("new", "secret")
	c.holds("k", "before")

	c.put("k", "after")
	c.awaitBackup()
	c.lose(c.machines...)
	c.start(c.machines...)
	c.holds("k", "after")
	c.awaitToken("new", "secret")
}

func TestTokensThatStartNoChange(t *testing.T) {
	for _, current := range []string{identity.PeerSecret("secret", ""), identity.PeerSecret("secret\n", ""), identity.MigratedSecret(identity.DeploymentID("secret", ""))} {
		for token, keys := range map[string]int{"new": 2, "secret": 1, "secret\n": 1, "": 1, "\n": 1, config.DefaultClusterToken + "\n": 1} {
			k := keyringConfig(&config.Config{ClusterToken: token, ChangeClusterToken: true}, datadir.Identity{PeerSecret: current})
			k.Report = func(error) {}
			if got := len(keyring.New(k).Keys()); got != keys {
				t.Errorf("%q: %d keys, want %d", token, got, keys)
			}
		}
	}
}

// unproved reports whether a peer has rejected the secret.
func unproved(err error) bool {
	refused, ok := errors.AsType[*peer.RefusedError](err)
	return ok && !refused.Proved
}

//go:build integration

package node

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/test/testcert"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/join"
	"github.com/latchkey-db/latchkey/system"
)

const stateAuto, secretToken = "--initial-cluster-state=auto", "--initial-cluster-token=secret"

// waits starts nodes, and expects each to log why it does not start.
func (c *cluster) waits(reason string, machines ...*machine) (results <-chan error, stop func()) {
	c.t.Helper()
	results, stop = c.begin(machines...)
	for _, m := range machines {
		until(c.t, m.name+" to log "+reason, func() bool { return len(results) > 0 || m.log.contains(reason) })
	}
	if len(results) > 0 {
		c.t.Fatalf("a start ended with %v, want it to wait", <-results)
	}
	return results, stop
}

// awaitVoters waits until the machines are the only members of one cluster, and all vote.
func (c *cluster) awaitVoters() {
	c.t.Helper()
	s := c.machines[0].node.changes()
	for _, m := range c.machines {
		until(c.t, m.name+" to vote", func() bool {
			return len(s.State().Nodes) == len(c.machines) && s.Votes(c.t.Context(), m.idOf())
		})
		if m.node.cluster.ClusterID() != s.ClusterID() {
			c.t.Fatalf("%s has another cluster", m.name)
		}
	}
}

func TestAutoNodesJoinAndReturn(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, stateAuto, secretToken)
	old, fresh := c.divide(1)
	c.start(old...)
	c.put("k", "v")
	c.start(fresh...)
	c.awaitVoters()

	m, lost := old[0], old[0].idOf() // it lists only itself, so it must wait for the others to call
	c.stop(m)
	m.wipe()
	c.start(m)
	c.awaitVoters()
	c.holds("k", "v")
	if m.idOf() == lost {
		t.Error("the empty node has the lost member's ID")
	}

	m = fresh[1]
	removed := m.idOf()
	c.stop(m)
	c.removeBy(removed)
	results, _ := c.waits("latchkey member allow n2", m)
	check(t, m.raft.RemoveAll("/n2")) // only tests keep the logs outside the data directory
	check(t, old[0].node.changes().SetExcluded(t.Context(), m.name, false))
	check(t, <-results)
	c.awaitVoters()
	c.holds("k", "v")
}

func TestRemovedNodeCreatesNoCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, stateAuto, secretToken)
	first, second := c.machines[0], c.machines[1]
	c.divide(1)
	c.start(c.machines...)
	c.awaitVoters()
	c.remove(first, first.idOf())
	_, stop := c.waits("this node was removed", first) // it lists only itself
	stop()

	// It keeps its data if the cluster is lost and created again.
	c.stop(second)
	second.wipe()
	check(t, second.launch(nil, listing(t, second)))
	first.flags = append(first.flags, listing(t, first, second))
	c.waits("another cluster than the one that removed this node", first)
}

func TestEmptyMajorityWaitsForTheSurvivor(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, stateAuto, secretToken)
	c.start(c.machines...)
	c.stop(c.machines...)
	c.machines[0].wipe()
	c.machines[1].wipe()
	results, _ := c.waits("n2: ", c.machines[:2]...)
	c.begin(c.machines[2])
	until(t, "the reason", func() bool {
		return len(results) > 0 || c.machines[0].log.contains("its cluster has no quorum; start the other members")
	})
	if len(results) > 0 {
		t.Fatalf("a start ended with %v", <-results)
	}
}

func TestAutoInitialMemberStartsLate(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, secretToken)
	c.start(c.machines[:2]...)
	check(t, c.machines[2].launch(nil, stateAuto))
	c.awaitVoters()
}

// The rejected start must not initialize the directory.
func TestRejectedEmptyNodeCanJoin(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, stateAuto, secretToken)
	c.start(c.machines...)
	c.awaitVoters()
	m := c.machines[2]
	c.stop(m)
	m.wipe()
	if err := m.launch(nil, "--initial-cluster-state=new"); !errors.Is(err, ErrRefused) {
		t.Fatalf("an empty member with the state new: %v", err)
	}
	c.start(m)
	c.awaitVoters()
}

func TestAutoNodeJoinsARestoredCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, stateAuto, secretToken)
	old, _ := c.divide(2)
	c.restore(old...)
	c.start(c.machines...)
	c.awaitVoters()
}

func TestAutoJoinWithACertificate(t *testing.T) {
	t.Parallel()
	c, dir, ca := newCluster(t, 2), t.TempDir(), testcert.NewAuthority(t, "ca")
	pair := filepath.Join(dir, "node")
	testcert.WritePEM(t, pair+".ca", "CERTIFICATE", ca.Cert.Raw)
	testcert.WritePair(t, pair, ca.Issue("node", 2*time.Hour))
	c.secured(func(*machine) []string {
		return []string{stateAuto, "--peer-cert-file", pair + ".pem", "--peer-key-file", pair + ".key", "--peer-trusted-ca-file", pair + ".ca"}
	})
	c.divide(1)
	c.start(c.machines...)
	c.awaitVoters()
}

func TestAutoJoinNeedsConsentAndASecret(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, created, restarted, token, want string
	}{
		{"wrong token", secretToken, stateAuto, "guess", "different --initial-cluster-token"},
		{"created with the default token", "--initial-cluster-state=new", stateAuto, config.DefaultClusterToken, "requires a peer certificate"},
		{"member without the state auto", secretToken, secretToken, "secret", "admits no node automatically"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newCluster(t, 1)
			m := c.machines[0]
			check(t, m.launch(nil, test.created))
			c.stop(m)
			check(t, m.launch(nil, secretToken, test.restarted))
			flags := &config.Config{ClusterToken: test.token, ElectionTimeout: 5 * time.Second}
			ask := join.NewClient(join.Config{Flags: flags, Log: slog.New(slog.DiscardHandler)}, "i")
			ask.Request = peer.Joining{Name: "stranger", PeerURLs: []string{"http://127.0.0.1:0"}, DataDirID: "i", Version: system.Version}
			if _, err := ask.Join(t.Context(), []string{"http://" + m.peers}); err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%v, want %q", err, test.want)
			}
			if members := m.node.cluster.State().Nodes; len(members) != 1 {
				t.Errorf("the members are %v", members)
			}
		})
	}
}

// A backup has the split keys of its time, which the nodes' flags need not list.
func TestJoiningNodeIgnoresInitialSplits(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, stateAuto, secretToken, "--initial-splits=g")
	c.divide(1)
	c.restoreByHand(c.machines[0], 0, "--initial-splits=g,m")
	c.start(c.machines...)
	c.awaitVoters()
	c.holds("k", "by hand")
}

func TestReplacementWithANewName(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, stateAuto, secretToken, "--replication-factor=3")
	c.start(c.machines...)
	c.awaitVoters()
	c.put("k", "v")
	m := c.machines[2]
	c.lose(m)
	m.name = "renamed"
	m.flags = append(m.flags, listing(t, c.machines...), "--name", m.name)
	c.start(m)
	c.awaitVoters()
	c.holds("k", "v")
}

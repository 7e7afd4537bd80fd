//go:build integration

package node

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/testcert"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/system"
)

// listing returns the flag that lists these machines, with the URLs that their own flags give them.
func listing(t *testing.T, machines ...*machine) string {
	t.Helper()
	var all []string
	for _, m := range machines {
		cfg, err := config.Parse(m.flags, nil)
		check(t, err)
		all = append(all, m.name+"="+cfg.AdvertisePeerURLs[0].String())
	}
	return "--initial-cluster=" + strings.Join(all, ",")
}

// divide makes the first machines list only each other. The rest still list all.
func (c *cluster) divide(first int) (old, fresh []*machine) {
	c.t.Helper()
	old, fresh = c.machines[:first], c.machines[first:]
	for _, m := range old {
		m.flags = append(m.flags, listing(c.t, old...))
	}
	return old, fresh
}

// restore restores a backup of an empty store on each machine.
func (c *cluster) restore(machines ...*machine) {
	c.t.Helper()
	from := &crashable{t: c.t, node: startNode(c.t, vfs.NewMem(), raftvfs.NewMem())}
	file := saved(c.t, from.node)
	from.stop()
	for _, m := range machines {
		cfg, err := config.Parse(m.flags, nil)
		check(c.t, err)
		check(c.t, Restore(cfg, m.state, copyOf(file), datadir.Restore{}))
	}
}

// begin starts nodes in the background. The results arrive as the starts end, and stop ends the remaining ones.
func (c *cluster) begin(machines ...*machine) (results <-chan error, stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute) // a repair asks in rounds of ten seconds
	ended := make(chan error, len(machines))
	var starting sync.WaitGroup
	for _, m := range machines {
		starting.Go(func() { ended <- m.launch(ctx.Done()) })
	}
	stop = func() {
		cancel()
		starting.Wait()
	}
	c.t.Cleanup(stop)
	return ended, stop
}

// refuses starts nodes together, and expects each to exit with an error that contains the texts.
func (c *cluster) refuses(machines []*machine, texts ...string) {
	c.t.Helper()
	results, _ := c.begin(machines...)
	for range machines {
		err := <-results
		if !errors.Is(err, ErrRefused) {
			c.t.Fatalf("a start ended with %v, want a refusal", err)
		}
		for _, text := range texts {
			if !strings.Contains(err.Error(), text) {
				c.t.Errorf("%v, want it to say %q", err, text)
			}
		}
	}
}

// holdsBack starts nodes together, and expects each to wait because of an earlier refusal.
func (c *cluster) holdsBack(machines ...*machine) (results <-chan error, stop func()) {
	c.t.Helper()
	results, stop = c.begin(machines...)
	for _, m := range machines {
		until(c.t, m.name+" to wait", func() bool { return len(results) > 0 || m.log.contains("not creating a cluster") })
	}
	if len(results) > 0 {
		c.t.Fatalf("a start ended with %v, want it to wait", <-results)
	}
	return results, stop
}

func TestNewNodesFormNoTwin(t *testing.T) {
	t.Parallel() // most of the time it waits
	for _, test := range []struct {
		name     string
		from, to int
		prepare  func(c *cluster, old, fresh []*machine)
	}{
		{name: "one to three", from: 1, to: 3},
		{name: "three to seven", from: 3, to: 7},
		{"the cluster was restored", 1, 3, func(c *cluster, old, _ []*machine) { c.restore(old...) }},
		{"the new nodes were restored", 1, 3, func(c *cluster, _, fresh []*machine) { c.restore(fresh...) }},
		{"peer TLS", 1, 3, func(c *cluster, _, _ []*machine) {
			dir, ca := c.t.TempDir(), testcert.NewAuthority(c.t, "ca")
			testcert.WritePEM(c.t, filepath.Join(dir, "ca.pem"), "CERTIFICATE", ca.Cert.Raw)
			pair := filepath.Join(dir, "node")
			testcert.WritePair(c.t, pair, ca.Issue("node", 2*time.Hour))
			c.secured(func(*machine) []string {
				return []string{
					"--peer-cert-file", pair + ".pem", "--peer-key-file", pair + ".key",
					"--peer-trusted-ca-file", filepath.Join(dir, "ca.pem"), "--peer-client-cert-auth",
				}
			})
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newCluster(t, test.to)
			old, fresh := c.divide(test.from)
			if test.prepare != nil {
				test.prepare(c, old, fresh)
			}
			c.start(old...)
			c.refuses(fresh, "belongs to another cluster", "etcdctl member add", "--initial-cluster-state=existing")
			c.put("ledger", "held")
		})
	}
}

// The refusal needs no running peer.
func TestNodeThatWasRestoredAloneFormsNoTwin(t *testing.T) {
	c := newCluster(t, 2)
	m := c.machines[1]
	flags := m.flags
	m.flags = append(m.flags, listing(t, m))
	c.restore(m)
	m.flags = flags
	results, _ := c.begin(m)
	if err := <-results; !errors.Is(err, ErrFewerMembers) {
		t.Errorf("the start ended with %v, want %v", err, ErrFewerMembers)
	}
}

// A refused node stays refused while the cluster is down, holds back other new nodes, and can join afterwards.
func TestRefusedNodeRestarts(t *testing.T) {
	t.Parallel() // most of the time it waits
	c := newCluster(t, 5)
	old, fresh := c.divide(1)
	c.start(old...)
	c.put("ledger", "held")
	c.refuses(fresh[:1])
	c.stop(old...)
	refused, _ := c.holdsBack(fresh[0]) // first, because it holds back others only while it runs
	others, _ := c.holdsBack(fresh[1:3]...)
	c.start(old...)
	for _, err := range []error{<-refused, <-others, <-others} {
		if !errors.Is(err, ErrRefused) {
			t.Fatalf("a start ended with %v after the cluster returned", err)
		}
	}
	m := fresh[0]
	until(t, "the member to be added", func() bool {
		_, err := c.service().AddMember(t.Context(), []string{"http://" + m.peers}, false)
		return err == nil
	})
	c.admits(m)
	c.start(m)
	c.holds("ledger", "held")
}

// Two of three members lose their directories. The survivor rejects them, and they remember that.
func TestEmptiedMajorityFormsNoTwin(t *testing.T) {
	t.Parallel() // most of the time it waits
	c := newCluster(t, 3)
	c.start(c.machines...)
	c.put("ledger", "held")
	_, err := c.machines[0].node.cluster.Members(t.Context(), true) // it now knows all directory IDs
	check(t, err)
	lost := c.machines[1:]
	c.stop(lost...)
	for _, m := range lost {
		m.wipe()
	}
	c.refuses(lost, "another data directory")
	c.stop(c.machines[0])
	c.holdsBack(lost...)
}

// A twin that formed while the cluster was down logs an error when the cluster returns.
func TestTwinIsReported(t *testing.T) {
	t.Parallel() // most of the time it waits
	c := newCluster(t, 3, "--heartbeat-interval=20", "--election-timeout=200")
	old, fresh := c.divide(1)
	c.start(old...)
	c.stop(old...)
	c.start(fresh...)
	c.start(old...)
	for _, m := range fresh {
		until(t, "an error", func() bool { return m.log.contains(`level=ERROR msg="a member's address serves another cluster`) })
	}
}

// An initial member starts late, although an unrelated cluster with the same token uses another member's
// address. It must list the initial members, which number its replicas.
func TestInitialMemberStartsLate(t *testing.T) {
	t.Parallel() // most of the time it waits
	c := newCluster(t, 5)
	c.start(c.machines[:3]...)
	c.put("k", "v")
	late, other := c.machines[3], c.machines[4]
	c.machines = c.machines[:4]
	unrelated := &cluster{t: t, machines: []*machine{other}}
	unrelated.divide(1)
	c.stop(c.machines[:3]...) // their calls would keep it from creating a cluster
	unrelated.start(other)
	c.start(c.machines[:3]...)
	defer unrelated.stop(other)

	flags := late.flags
	late.flags = append(late.flags, listing(t, c.machines...))
	c.refuses([]*machine{late}, "other initial members")
	late.flags = flags
	c.start(late)
	c.holds("k", "v")
}

// A restart need not pass the cluster flags, even if the node was still waiting for its peers.
func TestWaitingNodeKeepsItsMembers(t *testing.T) {
	t.Parallel() // most of the time it waits
	c := newCluster(t, 3, "--initial-cluster-token=secret")
	m, other := c.machines[0], c.machines[1]
	_, stop := c.begin(m)
	until(t, "the node to wait", func() bool { return m.log.contains("peer is unreachable") })
	stop()
	m.flags = []string{"--name", m.name, "--data-dir", "/" + m.name, "--listen-peer-urls", "http://" + m.peers}
	results, _ := c.begin(m, other)
	check(t, errors.Join(<-results, <-results))
	if members := len(m.node.cluster.State().Nodes); members != 3 {
		t.Errorf("the node is in a cluster of %d", members)
	}
}

// A node without its cluster's ID would be admitted by any cluster with the same token, before its log has restored the ID.
func TestClusterIDSurvivesACrash(t *testing.T) {
	c := newCluster(t, 1)
	m := c.machines[0]
	m.state = vfs.NewCrashableMem()
	c.start(m)
	want, crashed := m.node.cluster.State().Cluster.ID, m.state.CrashClone(vfs.CrashCloneCfg{})
	c.stop(m)
	m.state = crashed
	db := m.openState(t)
	defer db.Close()
	machine, err := system.Open(db, raft.Prefix(shardmap.SystemShard, 1))
	check(t, err)
	if got := machine.State().Cluster.ID; got != want {
		t.Errorf("the state has cluster ID %x after a crash, want %x", got, want)
	}
}

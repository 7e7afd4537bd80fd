//go:build integration

package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/raft/raftlog"
	"github.com/latchkey-db/latchkey/node/startup"
	"github.com/latchkey-db/latchkey/node/verify"
	"github.com/latchkey-db/latchkey/system"
)

// startRepairing starts three nodes with --auto-repair and a key in each of two shards.
func startRepairing(t *testing.T, flags ...string) *cluster {
	t.Helper()
	dir := t.TempDir()
	c := newCluster(t, 3, append(flags, stateAuto, secretToken, "--auto-repair", "--initial-splits=g")...)
	for _, m := range c.machines {
		m.dir = filepath.Join(dir, m.name)
	}
	c.start(c.machines...)
	c.awaitVoters()
	c.put("a", "right-a")
	c.put("z", "right-z")
	return c
}

// invert flips a byte in each matching file. A second call undoes that.
func (m *machine) invert(t *testing.T, pattern string) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(m.dir, pattern))
	if len(paths) == 0 {
		t.Fatalf("no file matches %s", pattern)
	}
	for _, path := range paths {
		b, err := os.ReadFile(path)
		check(t, err)
		b[20] ^= 0xff
		check(t, os.WriteFile(path, b, 0o600))
	}
}

func (m *machine) hasAside() bool {
	entries, _ := os.ReadDir(filepath.Join(m.dir, "damaged"))
	return len(entries) > 0
}

func (c *cluster) awaitRepaired(m *machine, total int) {
	c.t.Helper()
	c.awaitVoters()
	c.holds("a", "right-a")
	c.holds("z", "right-z")
	until(c.t, "the end of the repair", func() bool { return !m.hasAside() && len(m.corrupt()) == 0 })
	if got := measured(c.t, m.node); got["latchkey_repairs_total"] != float64(total) || got["latchkey_repairs_recent"] != float64(total) {
		c.t.Errorf("%v repairs, %v of them recent; want %d", got["latchkey_repairs_total"], got["latchkey_repairs_recent"], total)
	}
}

func (c *cluster) awaitFailure(m *machine, want error) {
	c.t.Helper()
	until(c.t, m.name+" to stop", func() bool { return len(m.node.failed) > 0 })
	if err := <-m.node.Failed(); !errors.Is(err, want) {
		c.t.Fatalf("%v, want %v", err, want)
	}
	c.stop(m)
}

func TestIsDamage(t *testing.T) {
	for err, want := range map[error]bool{
		fmt.Errorf("open: %w", raftlog.ErrDamaged):             true,
		fmt.Errorf("%w: %w", raft.ErrDisagree, syscall.ENOENT): true,
		fmt.Errorf("%w: %w", raft.ErrDisagree, syscall.EACCES): false,
		syscall.ENOSPC:    false,
		datadir.ErrFormat: false,
		datadir.ErrInUse:  false,
		verify.ErrCorrupt: false, // no majority may agree
	} {
		if isDamage(err) != want {
			t.Errorf("%v: want %t", err, want)
		}
	}
}

func TestDamagedNodeRepairsItself(t *testing.T) {
	t.Parallel()
	c := startRepairing(t)
	m := c.machines[2]
	for i, damage := range []func(){
		func() { m.invert(t, "state/db/*.sst") },
		func() { check(t, os.RemoveAll(filepath.Join(m.dir, "raft", "data"))) },
		func() { m.invert(t, "node.json") },
	} {
		c.stop(m)
		damage()
		c.start(m)
		c.awaitRepaired(m, i+1)
	}
	c.stop(m)
	m.invert(t, "node.json")
	if err := m.launch(nil); !errors.Is(err, datadir.ErrTorn) || !m.log.contains("times in 24 hours; replace the disk") {
		t.Errorf("the fourth damage: %v", err)
	}
}

func TestDamagedMajorityKeepsItsData(t *testing.T) {
	t.Parallel()
	c := startRepairing(t)
	lasting, passing := c.machines[1], c.machines[2]
	c.stop(lasting, passing)
	lasting.invert(t, "raft/INSTANCE")
	passing.invert(t, "raft/INSTANCE")
	results, _ := c.waits("waiting for a member to admit", lasting, passing)
	passing.invert(t, "raft/INSTANCE")
	check(t, errors.Join(<-results, <-results))
	c.awaitRepaired(lasting, 1)
	c.awaitRepaired(passing, 0)
	if measured(t, lasting.node)["latchkey_repair_pending"] != 0 || measured(t, passing.node)["latchkey_repair_pending"] != 1 {
		t.Error("only the node that kept its data must report a pending repair")
	}
}

func TestRepairIsAdmittedAfterTheFallback(t *testing.T) {
	t.Parallel()
	c := startRepairing(t, "--replication-factor=3")
	m, cluster := c.machines[2], c.machines[0].node.cluster
	check(t, c.machines[0].node.changes().SetExcluded(t.Context(), m.name, true))
	m.node.markingFatal(func(error) {})(errDamaged)
	c.stop(m)
	c.start(m)
	late := system.NodeRecord{Name: m.name, PeerURLs: []string{"http://" + m.peers}, DataDirID: m.node.startup.Repairs().Damage().Successor, Version: system.Version}
	check(t, cluster.EnterMember(t.Context(), late, m.idOf(), cluster.State().Cluster.Members))
	c.awaitFailure(m, startup.ErrRepairedLate)
	c.start(m)
	c.awaitRepaired(m, 1)
}

// Two replicas have the same wrong value, as after a snapshot from a corrupt leader.
func TestOutvotedNodeKeepsItsData(t *testing.T) {
	t.Parallel()
	c := startRepairing(t, "--corrupt-check-time=300ms")
	c.holds("z", "right-z")
	c.stop(c.machines...)
	for _, m := range c.machines[:2] {
		m.falsify(t, "right-z", "wrong-z")
	}
	c.start(c.machines...)
	sound := c.machines[2]
	until(t, "the alarm", sound.node.member.SingledOut)

	// Release 1.0 marks an outvoted node. The node must not get a repair even then.
	sound.node.markDamage(errDamaged)
	c.stop(sound)
	c.start(sound)
	if !sound.log.contains("a CORRUPT alarm is raised") || sound.node.startup.Repairs().Total() != 0 || !sound.node.member.SingledOut() {
		t.Errorf("%d repairs, and alarms for %x", sound.node.startup.Repairs().Total(), sound.corrupt())
	}
	got, err := sound.node.router.Range(t.Context(), &pb.RangeRequest{Key: []byte("z")})
	check(t, err)
	if value := string(got.Kvs[0].Value); value != "right-z" {
		t.Errorf("the only correct copy is now %q", value)
	}
}

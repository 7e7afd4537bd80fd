//go:build upgrade

package upgrade

import (
	"context"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/system"
)

// versionMetric is the cluster version as a node knows it.
const versionMetric = "latchkey_cluster_version"

// This build replaces the latest release node by node, while clients write, watch, keep leases and pass locks. No
// acknowledged write is lost, no renewed lease ends, no watch misses an event and no lock has two holders. The cluster
// version rises only after the last node has been replaced.
func TestUpgradeNodeByNode(t *testing.T) {
	r := startRolling(t, faults.Options{Nodes: 3, Later: 1, Args: []string{"--initial-splits", faults.Splits(4)}})
	finish := r.startLoad(
		faults.NewChains(r.report, 6, r.clients),
		faults.NewLeases(r.report, 4, 6, 25*time.Second, r.clients),
		faults.NewMutexes(r.report, 3, r.clients),
	)
	r.upgrade(func(int) {
		// Nodes of both versions lead, and hand over.
		for range r.Nodes {
			r.moveLeader(func(leader int) int { return (leader + 1) % len(r.Nodes) })
		}
	})
	succeed(t, r.Join(r.ctx, r.clients[0], r.Later[0], false))
	busy(r.ctx, t, r.report)
	succeed(t, r.Leave(r.ctx, r.clients[0], r.Nodes[2]))
	succeed(t, r.Join(r.ctx, r.clients[0], r.Nodes[2], false))
	busy(r.ctx, t, r.report)
	finish()
}

// rolling is a cluster of the latest release that is upgraded under load.
type rolling struct {
	*oldCluster

	// clients has a client of each node.
	clients []*clientv3.Client
	report  *faults.Report
}

func startRolling(t *testing.T, o faults.Options) *rolling {
	t.Helper()
	r := &rolling{oldCluster: startCluster(t, latestRelease.server(t), o), report: new(faults.Report)}
	clients, done, err := faults.DialEach(r.Cluster)
	succeed(t, err)
	t.Cleanup(func() { _ = done() }) // some nodes may be gone
	r.clients = clients
	return r
}

// startLoad runs workloads until finish, which checks their results and compares the replicas.
func (r *rolling) startLoad(workloads ...faults.Workload) (finish func()) {
	work, stop := context.WithCancel(r.ctx)
	var wg sync.WaitGroup
	for _, w := range workloads {
		wg.Go(func() { w.Run(work) })
	}
	r.t.Cleanup(func() {
		stop()
		for _, v := range r.report.Violations() {
			r.t.Error(v)
		}
	})
	return func() {
		stop()
		wg.Wait()
		for _, w := range workloads {
			w.Check(r.ctx)
		}
		succeed(r.t, faults.Compare(r.ctx, r.report, r.clients))
		r.t.Logf("%d operations", r.report.Operations.Load())
	}
}

// upgrade replaces the nodes in order, and waits for the new cluster version. It calls mixed after each node but the
// last, with the number of upgraded nodes.
func (r *rolling) upgrade(mixed func(upgraded int)) {
	ctx, t := r.ctx, r.t
	busy(ctx, t, r.report)
	locks := &heldLocks{t: t, clients: r.clients}
	locks.check(ctx, len(r.Nodes))
	for i, n := range r.Nodes {
		_, err := n.Terminate()
		succeed(t, err)
		r.launch(r.now, n)
		if i < len(r.Nodes)-1 {
			succeed(t, n.AwaitHealthy(ctx))
			if v := version(ctx, t, n); v != latestVersion {
				t.Errorf("with %d of %d nodes upgraded the cluster version is %v, was %v", i+1, len(r.Nodes), v, latestVersion)
			}
			locks.check(ctx, len(r.Nodes))
			locks.checkMinimum(ctx, len(r.Nodes))
			mixed(i + 1)
		}
		busy(ctx, t, r.report)
	}
	r.awaitVersion(system.Version, r.Nodes...)
	busy(ctx, t, r.report)
	locks.check(ctx, len(r.Nodes))
	locks.checkMinimum(ctx, len(r.Nodes))
	locks.release(ctx)
}

// moveLeader transfers the leadership of the system shard. successor chooses among the indexes of the nodes.
func (r *rolling) moveLeader(successor func(leader int) int) {
	ctx, t, clients := r.ctx, r.t, r.clients
	t.Helper()
	for {
		ids, leader := make([]uint64, len(clients)), -1
		for i, client := range clients {
			if s, err := client.Status(ctx, r.Nodes[i].Client); err == nil {
				if ids[i] = s.Header.MemberId; s.Leader == ids[i] {
					leader = i
				}
			}
		}
		if leader >= 0 {
			if to := ids[successor(leader)]; to != 0 {
				if _, err := clients[leader].MoveLeader(ctx, to); err == nil {
					return
				}
			}
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			t.Fatal("the leader of the system shard does not move")
		}
	}
}

// busy waits until clients have done something more.
func busy(ctx context.Context, t *testing.T, r *faults.Report) {
	t.Helper()
	const some = 200
	for from := r.Operations.Load(); r.Operations.Load() < from+some; {
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			t.Fatalf("only %d operations", r.Operations.Load()-from)
		}
	}
}

// version returns the cluster version as a node knows it.
func version(ctx context.Context, t *testing.T, n *faults.Node) float64 {
	t.Helper()
	for {
		v, err := n.Metric(ctx, versionMetric)
		if err == nil {
			return v
		}
		if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
}

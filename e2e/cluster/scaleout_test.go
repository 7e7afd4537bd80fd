//go:build integration

package cluster

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// scaleWindow is the placement driver's window in TestScaleOut.
	scaleWindow = 3 * time.Second
	// scalePatience bounds one phase of that test, which takes many moves.
	scalePatience = 6 * time.Minute
)

// scaling is a cluster that an operator changes with the commands of docs/operate/sharding.md.
type scaling struct {
	*cluster

	page *harness.Page
	// nodes has n1 and the following ones by name. The operator's commands go to n3.
	nodes   map[string]*faults.Node
	through *clientv3.Client
	report  faults.Report
}

// startScaling starts three nodes, and lays out some more that can join.
func startScaling(t *testing.T, later int) *scaling {
	t.Helper()
	s := &scaling{cluster: layNodes(t, 1, nil, faults.Options{Nodes: 3, Later: later}), nodes: make(map[string]*faults.Node)}
	for _, n := range slices.Concat(s.Nodes, s.Later) {
		s.nodes[n.Name] = n
	}
	s.must(s.Start(s.bound()))
	s.through, s.page = s.clients[2], harness.OpenPage(t, "operate/sharding.md")
	s.page.Include("operate/membership.md")
	s.page.Only(func(block string) bool { return block == "add" || strings.HasPrefix(block, "scale-") })
	s.page.Define("scale-remove", `name=n2; etcdctl member remove $(etcdctl member list | grep ", $name, " | cut -d, -f1)`)
	s.page.Env = append(s.page.Env, "ETCDCTL_ENDPOINTS="+s.nodes["n3"].Client, "ETCDCTL_COMMAND_TIMEOUT=60s")
	return s
}

// TestScaleOut grows a loaded cluster from three nodes to six, loses one, and shrinks it to three again. The
// workloads check for a second holder, a falling token, a lost write, a missed event and an early expiry.
func TestScaleOut(t *testing.T) {
	t.Parallel()
	s := startScaling(t, 3)
	finish := s.startLoad()

	s.phase("grow", func() {
		s.page.RunAgain("scale-factor")
		s.page.RunAgain("scale-auto", "--auto-shard on", fmt.Sprintf("--auto-shard on --window %v --split-load 10", scaleWindow))
		for _, name := range []string{"n4", "n5", "n6"} {
			s.add(s.nodes[name])
		}
		s.retry("the plan gives a reason", func() error {
			return s.prints("scale-plan", `\n\d+ +(split|move).* +the (shard takes|group) `)
		})
		s.awaitRest(5*scaleWindow, "n1", "n2", "n3", "n4", "n5", "n6")
		s.retry("the status shows two copysets", func() error {
			return s.prints("scale-status", `(?s)of which 0 under-replicated.*\nn\d +- +up +voter +2 +[1-9]`)
		})
		s.checkRemoteShard()
	})
	s.phase("lose a node", func() {
		s.must(s.nodes["n2"].Lose())
		s.awaitMetric(s.nodes["n3"], "latchkey_placement_under_replicated_shards")
		s.page.RunAgain("scale-auto", "--auto-shard on", "--dead-after 8s")
		s.awaitRest(0, "n1", "n3", "n4", "n5", "n6")
		s.remove("n2")
	})
	s.phase("shrink", func() {
		s.moveReplica()
		for _, name := range []string{"n1", "n6"} {
			s.retry("drain "+name, func() error {
				_, err := s.page.Try("scale-drain", "n6", name)
				return err
			})
			s.remove(name)
		}
		s.awaitRest(0, "n3", "n4", "n5")
	})
	finish()
	kept(t, &s.report)
	s.page.AllRun()
}

// startLoad starts the workloads. Each client has two nodes, of which one stays to the end. finish stops the
// workloads and runs their checks.
func (s *scaling) startLoad() (finish func()) {
	var clients []*clientv3.Client
	for _, pair := range [][2]string{{"n4", "n1"}, {"n5", "n2"}, {"n3", "n6"}} {
		client, err := faults.Dial(s.nodes[pair[0]].Client, s.nodes[pair[1]].Client)
		s.must(err)
		s.t.Cleanup(func() { _ = client.Close() })
		clients = append(clients, client)
	}
	chains, mutexes := faults.NewChains(&s.report, 4, clients), faults.NewMutexes(&s.report, 4, clients)
	chains.Pause, mutexes.Hold = 20*time.Millisecond, 100*time.Millisecond
	// Each split and each change of a leader may give an abandoned lease its TTL again.
	workloads := []faults.Workload{chains, mutexes, faults.NewLeases(&s.report, 4, 6, patience, clients)}
	ctx, stop := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	for _, w := range workloads {
		running.Go(func() { w.Run(ctx) })
	}
	s.t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return func() {
		stop()
		running.Wait()
		for _, w := range workloads {
			w.Check(s.t.Context())
		}
		// Compare needs a client of each node alone.
		for i, name := range []string{"n4", "n5", "n3"} {
			clients[i].SetEndpoints(s.nodes[name].Client)
		}
		s.must(faults.Compare(s.t.Context(), &s.report, clients))
	}
}

// phase runs a part of the test, during which the workloads must make progress.
func (s *scaling) phase(name string, run func()) {
	s.t.Helper()
	began, before := time.Now(), s.report.Operations.Load()
	run()
	operations := s.report.Operations.Load() - before
	s.t.Logf("%s: %v, %d operations", name, time.Since(began).Round(time.Second), operations)
	if operations < 100 {
		s.t.Errorf("%s: only %d operations", name, operations)
	}
}

// retry calls fn until it succeeds.
func (s *scaling) retry(what string, fn func() error) {
	s.t.Helper()
	for deadline := time.Now().Add(scalePatience); ; timing.Sleep(s.t.Context(), 500*time.Millisecond) {
		err := fn()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			status, _ := s.page.Try("scale-plan")
			s.t.Fatalf("%s: %v\n%s\nviolations: %q", what, err, status, s.report.Violations())
		}
	}
}

// prints runs a block of commands and matches its output.
func (s *scaling) prints(block, pattern string) error {
	out, err := s.page.Try(block)
	if err == nil && !regexp.MustCompile(pattern).MatchString(out) {
		err = fmt.Errorf("%s printed %s; want %s", block, out, pattern)
	}
	return err
}

// changeMember runs a command until a node is, or is no longer, a member. A command that fails may have applied.
func (s *scaling) changeMember(n *faults.Node, member bool, block string, replace ...string) {
	s.t.Helper()
	s.retry(block+" "+n.Name, func() error {
		_, err := s.page.Try(block, replace...)
		list, unknown := s.through.MemberList(s.bound())
		if unknown == nil && slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return m.PeerURLs[0] == n.Peer() }) == member {
			return nil
		}
		return errors.Join(errors.New("the members are unchanged"), err, unknown)
	})
}

func (s *scaling) add(n *faults.Node) {
	s.t.Helper()
	s.changeMember(n, true, "add", "n4", n.Name, "https://10.0.0.4:2380", n.Peer())
	s.must(s.Join(s.bound(), s.through, n, false)) // finds the member, and starts the node
}

func (s *scaling) remove(name string) {
	s.t.Helper()
	s.changeMember(s.nodes[name], false, "scale-remove", "name=n2", "name="+name)
}

func (s *scaling) placement() latchkeyv1.PlacementClient {
	return latchkeyv1.NewPlacementClient(s.through.ActiveConnection())
}

// awaitRest waits until every shard has three replicas, exactly these nodes hold replicas, and the driver has
// then neither planned nor changed anything for a while.
func (s *scaling) awaitRest(quiet time.Duration, nodes ...string) {
	s.t.Helper()
	var last string
	var since time.Time
	s.retry(fmt.Sprint("rest on ", nodes), func() error {
		status, err := s.placement().GetPlacement(s.bound(), &latchkeyv1.GetPlacementRequest{})
		list, failed := s.placement().ListShards(s.bound(), &latchkeyv1.ListShardsRequest{})
		var holders []string
		layout, complete := "", true
		for _, shard := range list.GetShards() {
			layout += fmt.Sprintf(" %d@%q:%v", shard.GetId(), shard.GetStart(), replicaNames(shard))
			holders, complete = append(holders, replicaNames(shard)...), complete && len(shard.GetReplicas()) == 3
		}
		slices.Sort(holders)
		steps := len(status.GetRunning()) + len(status.GetPlan())
		if layout != last {
			s.t.Logf("%s%s", time.Now().Format(time.TimeOnly), layout)
		}
		resting := err == nil && failed == nil && !status.GetStale() && steps == 0 && complete && slices.Equal(slices.Compact(holders), nodes)
		if !resting || layout != last {
			last, since = layout, time.Now()
		}
		if !resting || time.Since(since) < quiet {
			return errors.Join(err, failed, fmt.Errorf("the shards are%s, with %d steps", layout, steps))
		}
		return nil
	})
}

func replicaNames(shard *latchkeyv1.Shard) (names []string) {
	for _, r := range shard.GetReplicas() {
		names = append(names, r.GetName())
	}
	return names
}

// awaitMetric waits until a node's metric is above 0.
func (s *scaling) awaitMetric(n *faults.Node, name string) {
	s.t.Helper()
	s.retry(name, func() error {
		value, err := n.Metric(s.t.Context(), name)
		if err == nil && value == 0 {
			err = errors.New("it is 0")
		}
		return err
	})
}

// checkRemoteShard checks what n3 tells about a shard that it does not hold, and that a lock which it grants
// there is measured.
func (s *scaling) checkRemoteShard() {
	s.t.Helper()
	s.awaitMetric(s.nodes["n3"], `latchkey_placement_moves_total{outcome="finished"}`)
	s.awaitMetric(s.nodes["n3"], "latchkey_placement_replicas")
	locks := latchkeyv1.NewLocksClient(s.through.ActiveConnection())
	s.retry("a remote shard", func() error {
		list, err := s.placement().ListShards(s.bound(), &latchkeyv1.ListShardsRequest{})
		i := slices.IndexFunc(list.GetShards(), func(shard *latchkeyv1.Shard) bool {
			return !slices.Contains(replicaNames(shard), "n3") && shard.GetLeader() != nil && shard.GetKeys() > 0 && shard.GetWritesPerSecond() > 0
		})
		if i < 0 {
			return errors.Join(err, fmt.Errorf("n3 has no figures of a remote shard in %v", list))
		}
		shard := list.GetShards()[i]
		if bytes, err := s.nodes["n3"].Metric(s.t.Context(), fmt.Sprintf(`latchkey_shard_bytes{shard="%d"}`, shard.GetId())); err != nil || bytes == 0 {
			return errors.Join(err, errors.New("n3 exports no size of the shard"))
		}
		// The lock is never released.
		_, err = locks.Acquire(s.bound(), &latchkeyv1.AcquireRequest{LockKey: string(shard.GetStart()) + "!", LeaseTimeMs: 2000})
		for _, name := range []string{`latchkey_lock_hold_seconds_count{prefix=""}`, `latchkey_lock_expiries_total{prefix=""}`} {
			if !slices.ContainsFunc(replicaNames(shard), func(node string) bool {
				count, _ := s.nodes[node].Metric(s.t.Context(), name)
				return count > 0
			}) {
				return errors.Join(err, fmt.Errorf("%s is 0 on %v", name, replicaNames(shard)))
			}
		}
		return nil
	})
}

// moveReplica moves one replica from a node that will be removed to one that stays.
func (s *scaling) moveReplica() {
	s.t.Helper()
	s.retry("move a replica", func() error {
		list, err := s.placement().ListShards(s.bound(), &latchkeyv1.ListShardsRequest{})
		for _, shard := range list.GetShards() {
			holders := replicaNames(shard)
			for _, to := range []string{"n3", "n4", "n5"} {
				from := slices.IndexFunc(holders, func(n string) bool { return n == "n1" || n == "n6" })
				if from < 0 || slices.Contains(holders, to) {
					continue
				}
				out, err := s.page.Try("scale-move", "move 3 n1 n4", fmt.Sprintf("move %d %s %s", shard.GetId(), holders[from], to))
				if err == nil && !regexp.MustCompile(fmt.Sprintf(`\n%d .*[ ,]%s[ ,]`, shard.GetId(), to)).MatchString(out) {
					s.t.Errorf("the move of shard %d to %s printed %s", shard.GetId(), to, out)
				}
				return err
			}
		}
		return errors.Join(err, errors.New("no replica can move"))
	})
}

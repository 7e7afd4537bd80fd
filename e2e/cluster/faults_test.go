//go:build integration

package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// Clients observe only histories that a single etcd could produce while every kind of fault
// is injected. The test fails if a fault is unavailable on this machine or did not happen.
// Its workloads saturate the machine, so it does not run in parallel with other tests.
func TestFaults(t *testing.T) {
	kinds, unavailable, err := faults.Choose(nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(unavailable) > 0 {
		t.Fatalf("cannot inject: %s", strings.Join(unavailable, ", "))
	}
	for _, shards := range []int{1, 4} {
		t.Run(fmt.Sprintf("%d shards", shards), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, shards, kinds)
			seed := testenv.Seed(t) + uint64(shards)
			n := &faults.Nemesis{
				Cluster: c.Cluster, Gear: c.gear, Report: &faults.Report{}, Kinds: kinds,
				Longest: testenv.Sized(3*time.Second, 10*time.Second), Rest: time.Second,
			}
			sets := faults.NewLockSet(n.Report, seed, c.clients)
			c.must(faults.RunEach(t.Context(), n, seed, c.clients, testenv.Sized[uint64](1, 3), append(faults.Wide(n.Report, seed, c.clients),
				faults.NewChains(n.Report, 8, c.clients), faults.NewRegisters(n.Report, seed, c.clients),
				faults.NewLeases(n.Report, 4, 6, 25*time.Second, c.clients), sets)...))
			faults.CheckSettled(t.Context(), n.Report, c.Cluster)
			injected := n.Report.Faults()
			t.Logf("operations=%d faults=%v, %d updates lost without fencing", n.Report.Operations.Load(), injected, sets.Lost)
			kept(t, n.Report)
			suffered(t, n.Report)
			for _, kind := range kinds {
				if injected[kind] == 0 {
					t.Errorf("fault %s did not happen", kind)
				}
			}
		})
	}
}

// Leaders of many shards end up spread evenly over the nodes, and a node that is stopped
// hands over what it leads before it goes.
func TestLeadersAreSpread(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 12, nil)
	spread := func(most int) {
		t.Helper()
		deadline := time.Now().Add(time.Minute)
		for {
			led := make([]int, len(c.Nodes))
			even, sum := true, 0
			for i := range c.Nodes {
				n, err := c.Nodes[i].ShardsLed(t.Context())
				if err != nil {
					n = -1
				}
				led[i] = n
				sum += max(n, 0)
				even = even && n <= most
			}
			if even && sum == c.shards {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("the nodes lead %v of %d shards", led, c.shards)
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
	spread(4)
	took, err := c.Nodes[0].Terminate()
	c.must(err)
	t.Logf("stopping took %v", took)
	spread(6)
	c.must(c.Nodes[0].Launch())
	c.healthy()
	spread(4)
}

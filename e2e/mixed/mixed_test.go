//go:build integration

package mixed

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// Clients of every kind take the same locks, on three nodes with four shards, while nodes are killed,
// frozen and cut off, connections are, and clients die and stand still: one holder at a time, or
// those that may be together, in the order of asking, with tokens that grow, and nothing is
// left behind.
func TestMixed(t *testing.T) { mixBriefly(t, layout{nodes: 3, shards: 4}) }

// The guarantees of TestMixed also hold while quotas and budgets refuse the clients' calls.
func TestMixedAtLimits(t *testing.T) { mixBriefly(t, layout{nodes: 3, shards: 4, limited: true}) }

// mixBriefly is mix with one fault each of a few kinds.
func mixBriefly(t *testing.T, l layout) {
	t.Helper()
	kinds, left, err := faults.Choose([]string{"kill", "freeze", "isolate"})
	must(t, err)
	if len(left) > 0 {
		t.Logf("left out: %s", strings.Join(left, ", "))
	}
	mix(t, l, &faults.Nemesis{Kinds: kinds, Longest: 3 * time.Second, Rest: 1500 * time.Millisecond},
		func(n *faults.Nemesis, seed uint64) error { return n.Each(t.Context(), seed) })
}

// workersOf is how many workers there are of each way.
const workersOf = 2

// fewestHolds is how many locks each way must have held for the run to count.
const fewestHolds = 3

// mix has workers take locks of a cluster while fail breaks it, and judges.
func mix(t *testing.T, l layout, n *faults.Nemesis, fail func(n *faults.Nemesis, seed uint64) error) {
	t.Helper()
	_, err := harness.Java(javaWorker) // compile before the faults start
	must(t, err)
	e := newEnv(t, l, n.Kinds)
	seed := testenv.Seed(t) + uint64(l.shards)
	e.seed = seed
	n.Cluster, n.Gear, n.Report = e.Cluster, e.gear, &faults.Report{}
	clients, done, err := faults.DialEach(e.Cluster)
	must(t, err)
	defer func() { must(t, done()) }()

	work, stop := context.WithCancel(t.Context())
	defer stop()
	holds := make([]atomic.Int64, len(ways))
	var working sync.WaitGroup
	if l.limited {
		e.setQuotas(t, clients[0])
		e.startNeighbors(work, &working, clients)
	}
	for i, way := range ways {
		for j := range workersOf {
			w := worker{e: e, way: way, rnd: rand.New(rand.NewPCG(seed, uint64(i*workersOf+j))), holds: &holds[i]}
			working.Go(func() { w.run(work) })
		}
	}
	for _, lock := range e.locks {
		working.Go(func() { e.watch(work, lock, clients) })
	}
	working.Go(func() { e.cutLinks(work, rand.New(rand.NewPCG(seed, 99))) })
	reshards := faults.NewReshards(n.Report, seed, clients)
	if l.reshard {
		working.Go(func() { reshards.Run(work) })
		working.Go(func() { reshards.LogProgress(work, e.Nodes, time.Minute, func(line string) { t.Log(line) }) })
	}
	if err = fail(n, seed); err != nil {
		t.Log(err)
		// etcd's Mutex cleans up without a deadline, so workers finish only if their nodes run.
		for _, node := range e.Nodes {
			must(t, node.Launch())
		}
	}
	awaitHolds(t, holds)
	e.awaitPressure(t)
	stop()
	working.Wait()
	e.running.Wait()
	must(t, err)
	e.judge(t)
	e.logPressure(t)
	for i, way := range ways {
		t.Logf("%s: certainly had locks %d times", way.name, holds[i].Load())
		if holds[i].Load() < fewestHolds {
			t.Errorf("%s: the run shows nothing", way.name)
		}
	}
	if t.Logf("grants on lock streams: %d", e.streamedGrants.Load()); e.streamedGrants.Load() == 0 {
		t.Error("package client did not use the lock stream")
	}
	t.Logf("faults: %v, holds: %d, looks: %d", n.Report.Faults(), len(e.history.holds), len(e.history.looks))

	// Leases of those that died end by themselves, later where leaders have changed.
	ending, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	if err := harness.UntilDone(ending, func() error { return e.remains(ending, clients[0]) }); err != nil {
		t.Error(err)
	}
	if l.reshard {
		t.Log(reshards, reshards.Aborts)
		if reshards.Committed.Load() == 0 {
			t.Error("no reshard was committed; the test did not reach its precondition")
		}
		reshards.Check(t.Context())
		faults.CheckSettled(t.Context(), n.Report, e.Cluster)
		must(t, faults.Compare(t.Context(), n.Report, clients))
		for _, v := range n.Report.Violations() {
			t.Error(v)
		}
	}
}

// awaitHolds extends a run after its faults until each way has held enough locks. On an overloaded
// machine, the ways that start processes can miss most of a short run.
func awaitHolds(t *testing.T, holds []atomic.Int64) {
	t.Helper()
	var total int64
	for i := range holds {
		total += holds[i].Load()
	}
	if total < fewestHolds*int64(len(holds)) {
		t.Errorf("only %d locks were held during the faults", total)
	}
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	for i := range holds {
		for holds[i].Load() < fewestHolds && ctx.Err() == nil {
			_ = pause(ctx, 100*time.Millisecond) // the loop checks ctx
		}
	}
}

// judge fails the test for what is wrong, at first.
func (e *env) judge(t *testing.T) {
	t.Helper()
	const most = 20
	found := judge(&e.history)
	for i, v := range found {
		if i == most {
			t.Errorf("and %d more", len(found)-most)
			break
		}
		t.Error(v)
	}
}

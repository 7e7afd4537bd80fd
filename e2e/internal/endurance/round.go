package endurance

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const longestFault = 10 * time.Second

// Round starts the workloads on fresh keys, calls change unless it is nil, and injects each of some faults once. It then checks
// the workloads, the replicas and the backups, and samples the nodes' resources.
func (c *Cluster) Round(kinds []string, change func()) {
	ctx, began, seed := c.t.Context(), time.Now(), c.seed+uint64(len(c.usages))
	r := &faults.Report{After: c.clear()}
	n := &faults.Nemesis{
		Cluster: c.Cluster, Gear: c.gear, Report: r, Kinds: kinds, Longest: longestFault, Rest: 3 * time.Second, Survival: new(faults.LeaseSurvival),
	}
	defer func() {
		for _, v := range r.Violations() {
			c.t.Error(v)
		}
		c.t.Logf("faults:\n%s", n.Timeline())
	}()
	chains, reshards, moves := faults.NewChains(r, 12, c.users), faults.NewReshards(r, seed, c.admins), faults.NewMoves(r, seed, c.admins)
	chains.Pause = 20 * time.Millisecond
	locks, tenant := &holders{report: r, clients: c.locks}, &tenant{report: r, clients: c.users, refused: map[string]bool{}}
	workloads := append(faults.Wide(r, seed, c.users), chains, reshards, moves, locks, tenant, &compaction{report: r, admin: c.admins[seed%Nodes]},
		faults.NewRegisters(r, seed, c.users), faults.NewLeases(r, 6, 10, time.Minute, c.users),
		faults.NewLargeValues(r, c.users), faults.NewLockSet(r, seed, c.users))
	c.must(n.UnderLoad(ctx, c.admins, workloads, func() error {
		if change != nil {
			timing.Sleep(ctx, n.Rest)
			change()
		}
		return n.Each(ctx, seed)
	}))
	faults.CheckSettled(ctx, r, c.Cluster)
	if reshards.Committed.Load() == 0 {
		r.Violation("no reshard was committed; the test did not reach its precondition")
	}
	c.checkAnchor()
	c.checkBackups(began)
	c.usages = append(c.usages, c.sample())
	c.t.Logf("round %d: %v, %d faults, %d operations, %d grants, %d refused puts; %v; %v\n%v\n%v", len(c.usages), time.Since(began).Round(time.Second),
		len(r.Faults()), r.Operations.Load(), locks.grants.Load(), len(tenant.refused), reshards, moves, n.Survival, c.usages[len(c.usages)-1])
}

// clear deletes all keys but the anchor's, and returns the revision.
func (c *Cluster) clear() (revision int64) {
	c.await(func(ctx context.Context) error {
		resp, err := c.admins[0].Txn(ctx).Then(clientv3.OpDelete(firstKey, clientv3.WithRange(c.anchor.Key())),
			clientv3.OpDelete(c.anchor.Key()+"\x00", clientv3.WithRange(endKey))).Commit()
		if err == nil {
			revision = resp.Header.Revision
		}
		return err
	})
	return revision
}

func (c *Cluster) checkAnchor() {
	c.must(c.anchor.Lost())
	c.await(func(ctx context.Context) error {
		resp, err := c.admins[0].Get(ctx, c.anchor.Key())
		if err == nil && (len(resp.Kvs) != 1 || resp.Kvs[0].CreateRevision != int64(c.anchor.Token())) {
			c.t.Fatalf("the lock with token %d has the entry %v", c.anchor.Token(), resp.Kvs)
		}
		return err
	})
}

// compaction discards the history of earlier rounds while the faults are going on.
type compaction struct {
	report *faults.Report
	admin  *clientv3.Client
}

// Run retries the compaction until it has been applied.
func (w *compaction) Run(ctx context.Context) {
	for timing.Sleep(ctx, 2*longestFault) {
		if _, err := w.admin.Compact(ctx, w.report.After); err == nil || errors.Is(err, rpctypes.ErrCompacted) {
			return
		}
	}
	w.report.Violation("no compaction has succeeded")
}

// Check does nothing: the other workloads read the remaining history.
func (*compaction) Check(context.Context) {}

package migrate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// interval separates the rounds of checks, renewals and probes.
	interval = 100 * time.Millisecond
	// saves bounds the snapshots that writes from before the freeze may outdate.
	saves = 5
)

// Config describes a migration.
type Config struct {
	// Client has one endpoint for each member of the old cluster.
	Client *clientv3.Client
	// Timeout bounds each request, each pause in the snapshot's transfer, and the time between the last check and the stop.
	Timeout time.Duration
	// Settle is how long after the freeze Latchkey may commit a write that it admitted before. The snapshot appears no earlier.
	Settle time.Duration
	// ToEtcd is set if the old cluster is Latchkey.
	ToEtcd bool
	// Path is the snapshot to create.
	Path string
	// Stopped reports whether the member at a host and port has certainly stopped.
	Stopped func(ctx context.Context, address string) bool
	// Say tells the operator about the old cluster's state and the next step.
	Say func(string)
}

type migration struct {
	Config

	members []member
	keeper  *keeper
	// saved is the state that the snapshot holds.
	saved state
	// verified is when the last successful verify began.
	verified time.Time
	// warned is set after the warning that auth changes go unnoticed.
	warned bool
	// attached has the leases of the snapshot's keys, if the old cluster can expire them.
	attached map[int64]bool
}

// Run returns nil after the old cluster has stopped in the state of the snapshot. Otherwise it leaves no snapshot.
func Run(ctx context.Context, c Config) error {
	unlock, err := lockPath(c.Path)
	if err != nil {
		return err
	}
	defer unlock()
	if _, err := os.Lstat(c.Path); err == nil {
		return fmt.Errorf("%s exists; delete it and all directories that were restored from it", c.Path)
	}
	m := &migration{Config: c, keeper: newKeeper(c.Client)}
	defer m.disconnect()
	if err := m.connect(ctx); err != nil {
		return err
	}
	wasFrozen, err := m.frozen(ctx, m.members[0].conn)
	if err != nil {
		return err
	}
	// A trial snapshot finds bad input while clients can still write.
	if !wasFrozen {
		if err := m.fetch(ctx, func(string, int64) error { return nil }); err != nil {
			return err
		}
	}
	// Renewals start before the freeze, because a frozen etcd never answers one for an expired lease.
	defer m.keeper.close()
	if err := m.adoptLeases(ctx); err != nil {
		return err
	}
	stop := repeat(ctx, m.keeper.renew)
	defer stop()
	if err := m.freezeAndSave(ctx); err != nil {
		// After an earlier run, a new cluster may exist.
		if wasFrozen || m.thaw(context.WithoutCancel(ctx)) != nil {
			m.Say("the old cluster may still be frozen; to cancel the migration, run: etcdctl alarm disarm")
		}
		return err
	}
	m.Say(fmt.Sprintf("frozen at revision %d with %d keys; restore %s on the new nodes, and then kill all old members", m.saved.revision, m.saved.keys, m.Path))
	stopped, err := m.guard(ctx)
	if stop(); err == nil {
		err = m.keeper.outlived(m.attached, stopped)
	}
	if err != nil {
		err = errors.Join(err, os.Remove(m.Path)) // first, because a write to a closed pipe kills the process
		m.Say("do not start the new cluster, and delete its directories; with the old cluster running, migrate again or cancel with: etcdctl alarm disarm")
		return err
	}
	m.Say("all old members refuse connections; start the new cluster")
	return nil
}

// repeat calls f at intervals until stop is called. stop waits for it, and is idempotent.
func repeat(ctx context.Context, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for timing.Sleep(ctx, interval) {
			f(ctx)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

func (m *migration) adoptLeases(ctx context.Context) error {
	bounded, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	list, err := m.Client.Leases(bounded)
	if err != nil {
		return fmt.Errorf("list leases: %w", err)
	}
	// A renewal would restart a minimum hold. No snapshot has one, but an application can choose the same kind of ID.
	m.keeper.adopt(slices.DeleteFunc(list.Leases, func(l clientv3.LeaseStatus) bool {
		return m.ToEtcd && keys.IsCountdown(int64(l.ID)) && !m.attached[int64(l.ID)]
	}))
	m.keeper.renew(ctx)
	return nil
}

func (m *migration) freezeAndSave(ctx context.Context) error {
	err := m.freeze(ctx)
	if err != nil {
		return err
	}
	settled := time.Now()
	if m.ToEtcd { // etcd orders the alarm and the writes in one log
		settled = settled.Add(m.Settle)
	}
	for range saves {
		if err = m.save(ctx, settled); !errors.Is(err, errChanged) {
			break
		}
	}
	return err
}

// guard waits until all members have stopped, and returns when it saw that. It fails if the snapshot may be outdated.
func (m *migration) guard(ctx context.Context) (stopped time.Time, err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stop := repeat(ctx, func(ctx context.Context) {
		// Requests fail in many ways while the members stop.
		if err := m.verify(ctx); errors.Is(err, errChanged) || errors.Is(err, errThawed) || errors.Is(err, errCorrupt) || denied(err) {
			fail(err)
		}
	})
	for !m.stopped(ctx) {
		if !timing.Sleep(ctx, interval) {
			break
		}
	}
	stopped = time.Now()
	stop()
	if gap := elapsed(m.verified, stopped); gap > m.Timeout {
		fail(fmt.Errorf("the snapshot may be outdated: its last successful check began %v before all members had stopped, which exceeds --command-timeout; "+
			"check this host's network, and kill all members at once next time", gap.Round(time.Millisecond)))
	}
	return stopped, context.Cause(ctx)
}

// elapsed also uses the wall clock, because the monotonic clock stops while the host is suspended.
func elapsed(from, to time.Time) time.Duration {
	return max(to.Sub(from), to.Round(0).Sub(from))
}

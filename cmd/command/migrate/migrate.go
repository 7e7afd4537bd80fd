package migrate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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
	// Timeout bounds each request, a member's silence during a transfer, and the time between the last check and the stop.
	Timeout time.Duration
	// Settle is how long after the freeze Latchkey may commit a write that it admitted before. The snapshot appears no earlier.
	Settle time.Duration
	// ToEtcd is set if the old cluster is Latchkey.
	ToEtcd bool
	// Path is the snapshot to create.
	Path string
	// Probe tries to connect to the member at a host and port.
	Probe func(ctx context.Context, address string) Port
	// StoppedFile, if set, is the file by which the operator confirms that all members have stopped. It replaces the probes.
	StoppedFile string
	// Say tells the operator about the old cluster's state and the next step. Progress names the step in progress.
	Say, Progress func(string)
}

type migration struct {
	Config

	members []member
	keeper  *keeper
	// saved is the state that the snapshot holds, and keys its number of keys.
	saved state
	keys  int64
	// trial describes the snapshot from before the freeze. It is nil if the cluster was already frozen.
	trial *contents
	// verified is when the last successful verify began.
	verified time.Time
	// refuted is the modification time that StoppedFile had while a member still responded.
	refuted time.Time
	// warned is set after the warning that auth changes go unnoticed.
	warned bool
	// attached has the leases of the snapshot's keys, if the old cluster can expire them.
	attached map[int64]bool
}

// Run returns nil after the old cluster has stopped in the state of the snapshot. Otherwise it leaves no file at Path.
func Run(ctx context.Context, c Config) error {
	return connected(ctx, c, func(m *migration, wasFrozen bool) error { return m.run(ctx, wasFrozen) })
}

// connected checks the files and the members, and then calls use.
func connected(ctx context.Context, c Config, use func(m *migration, frozen bool) error) error {
	unlock, err := lockPath(c.Path)
	if err != nil {
		return err
	}
	defer unlock()
	if _, err := os.Lstat(c.Path); err == nil {
		return fmt.Errorf("%s exists; move it away, and delete all directories that were restored from it", c.Path)
	}
	if err := checkStoppedFile(c); err != nil {
		return err
	}
	m := &migration{Config: c, keeper: newKeeper(c.Client)}
	defer m.disconnect()
	m.Progress("connecting to the old members")
	if err := m.connect(ctx); err != nil {
		return err
	}
	frozen, err := m.frozen(ctx, m.members[0].conn)
	if err != nil {
		return err
	}
	return use(m, frozen)
}

// checkStoppedFile rejects a file that would confirm the stop too early, or that nobody could create.
func checkStoppedFile(c Config) error {
	if c.StoppedFile == "" {
		return nil
	}
	if _, err := os.Lstat(c.StoppedFile); err == nil {
		return fmt.Errorf("--stopped-file %s exists; delete it, and create it only after all old members have stopped", c.StoppedFile)
	}
	dir, err := os.Stat(filepath.Dir(c.StoppedFile))
	if err != nil {
		return fmt.Errorf("--stopped-file: %w", err)
	}
	if own, _ := os.Stat(filepath.Dir(c.Path)); os.SameFile(dir, own) && filepath.Base(c.StoppedFile) == filepath.Base(c.Path) {
		return errors.New("--stopped-file names the snapshot; choose another file")
	}
	return nil
}

func (m *migration) run(ctx context.Context, wasFrozen bool) error {
	// A trial snapshot finds bad input while clients can still write.
	if !wasFrozen {
		if err := m.fetch(ctx, "trial snapshot", func(_ string, c contents) error {
			m.trial = &c
			return nil
		}); err != nil {
			return err
		}
		m.warnOfAuth(*m.trial)
	}
	// Renewals start before the freeze, because a frozen etcd never answers one for an expired lease.
	defer m.keeper.close()
	if err := m.adoptLeases(ctx); err != nil {
		return err
	}
	stop := repeat(ctx, interval, m.keeper.renew)
	defer stop()
	m.Say("freezing the old cluster; it refuses all writes from now on")
	if err := m.freezeAndSave(ctx); err != nil {
		// After an earlier run, a new cluster may exist.
		if wasFrozen || m.thaw(context.WithoutCancel(ctx)) != nil {
			m.Say("the old cluster may still be frozen; to cancel the migration, run: etcdctl alarm disarm")
		} else {
			m.Say("the freeze is lifted, and the old cluster accepts writes again")
		}
		return err
	}
	m.Say(fmt.Sprintf("frozen at revision %d with %d keys; restore %s on the new nodes, and then stop all old members at once", m.saved.revision, m.keys, m.Path))
	stopped, err := m.guard(ctx)
	stop()
	if err == nil {
		err = m.keeper.outlived(m.attached, stopped)
	}
	if err != nil {
		return errors.Join(err, m.withdraw())
	}
	evidence := "all old members refuse connections"
	if m.StoppedFile != "" {
		evidence = m.StoppedFile + " exists, and no old member responds"
	}
	m.Say(evidence + "; start the new cluster")
	return nil
}

// withdraw renames a snapshot that may be outdated, so that no script restores it. It may be the only copy of the data, so it is kept.
func (m *migration) withdraw() error {
	kept := m.Path + ".unverified"
	for n := 2; ; n++ {
		if _, err := os.Lstat(kept); err != nil {
			break
		}
		kept = fmt.Sprintf("%s.unverified-%d", m.Path, n)
	}
	err := os.Rename(m.Path, kept) // first, because a write to a closed pipe kills the process
	m.Say("do not start the new cluster, and delete its directories; with the old cluster running, migrate again or cancel with: etcdctl alarm disarm")
	if err == nil {
		m.Say("the snapshot is kept as " + kept + "; restore it only if the old cluster is lost, and after its longest lease has expired")
	}
	return err
}

// repeat calls f at intervals until stop is called. stop waits for it, and is idempotent.
func repeat(ctx context.Context, every time.Duration, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for timing.Sleep(ctx, every) {
			f(ctx)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

func (m *migration) adoptLeases(ctx context.Context) error {
	m.Progress("renewing the leases")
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
	m.Progress("waiting for every member to freeze")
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

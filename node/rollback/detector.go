// Package rollback detects that a cluster has started on older data than its backups show, and raises its revision.
// See docs/design/restore.md#fencing-tokens.
//
// This package is not a public API.
package rollback

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// patience is how long a destination that cannot be read delays writes, and listTimeout bounds one listing.
	patience    = 5 * time.Second
	listTimeout = 15 * time.Second
	// peerAttempts is how often the node asks its peers before it takes another cluster for a successor.
	peerAttempts = 3
	// maxDoubt is how long the node repeats a check whose evidence may be incomplete.
	maxDoubt = time.Hour
	// The pause between two attempts doubles from minPause to maxPause.
	minPause, maxPause = 50 * time.Millisecond, 10 * time.Second
)

// Cluster is the system shard.
type Cluster interface {
	Changes() (*system.State, <-chan struct{})
	RecordRollback(ctx context.Context, r system.RollbackRecord, above int64) error
}

// Config describes a member with a backup destination. Its functions must time out.
type Config struct {
	Store   store.Store
	Cluster Cluster
	// Member is the node's ID in the names of its backups.
	Member uint64
	// New says that the node is an initial member at its first start, which delays no writes. Its cluster may be much older.
	New bool
	// Confirm passes a read barrier of the system shard.
	Confirm func(context.Context) error
	// Revision returns the cluster's revision. It must be linearizable, or a lagging node would record a rollback.
	Revision func(context.Context) (int64, error)
	// PeerChecked reports whether Detector.Checked holds on another member.
	PeerChecked func(context.Context) bool
	Log         *slog.Logger
}

// Detector is one node's check. It is safe for concurrent use.
type Detector struct {
	c       Config
	started time.Time
	// admit closes admitted.
	admitted chan struct{}
	admit    func()
	// turn is a semaphore that is held during Check.
	turn chan struct{}
	// listed says that a listing has succeeded, and earlier are this member's backups in the first one; protected by turn.
	//
	// Invariant: this process has taken none of earlier, because Check fails until listed is set.
	listed  bool
	earlier []store.Entry
	// start is position.start, or 0 before it is known.
	start atomic.Int64
	// overdue says that the patience has run out. Writes then wait only while suspected says that an attempt has
	// seen a later cluster or a lost backup.
	overdue, suspected atomic.Bool
	// finished says that the node needs no further attempt. checked also holds if a peer has finished.
	finished, checked, detected atomic.Bool
}

// New returns a detector, which the caller must run.
func New(c Config) *Detector {
	g := &Detector{c: c, started: time.Now(), admitted: make(chan struct{}), turn: make(chan struct{}, 1)}
	g.admit = sync.OnceFunc(func() { close(g.admitted) })
	if c.New {
		g.admit()
	}
	return g
}

// Admitted is closed when the node may create keys.
func (g *Detector) Admitted() <-chan struct{} { return g.admitted }

// Checked reports whether the node or a peer has ruled a rollback out or recorded it.
func (g *Detector) Checked() bool { return g.checked.Load() }

// Run repeats Check until it has a result, and keeps Detected current until ctx ends.
func (g *Detector) Run(ctx context.Context) {
	if g.readStart(ctx) != nil {
		return
	}
	overdue := time.AfterFunc(patience, func() {
		g.overdue.Store(true)
		g.admitIfOverdue()
	})
	defer overdue.Stop()
	var known abandoned
	backoff := timing.Backoff{First: minPause, Max: maxPause}
	for {
		err := g.Check(ctx)
		if g.finished.Load() {
			break
		}
		if err == nil {
			// The check may be repeated for maxDoubt, and another node may have recorded a rollback.
			g.updateAlert(ctx, g.cluster(), &known)
		} else if ctx.Err() == nil && backoff.Last() == 0 {
			g.c.Log.Warn("cannot check the backups for a rollback; retrying", slog.String("error", err.Error()))
		}
		if !timing.Sleep(ctx, backoff.Next()) {
			break
		}
	}
	g.watchAbandoned(ctx)
}

func (g *Detector) admitIfOverdue() {
	if g.overdue.Load() && !g.suspected.Load() {
		g.admit()
	}
}

// readStart waits for a quorum and sets start, unless that is set.
func (g *Detector) readStart(ctx context.Context) error {
	if g.start.Load() != 0 {
		return nil
	}
	if err := persist(ctx, func() error { return g.c.Confirm(ctx) }); err != nil {
		return err
	}
	start, err := g.revision(ctx)
	if err != nil {
		return err
	}
	g.start.CompareAndSwap(0, start)
	return nil
}

// Check makes one attempt, unless the node has a result. It must succeed before a backup, which would hide a rollback.
func (g *Detector) Check(ctx context.Context) error {
	select {
	case g.turn <- struct{}{}:
		defer func() { <-g.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if g.finished.Load() {
		return nil
	}
	if err := g.readStart(ctx); err != nil {
		return err
	}
	if err := g.askPeers(ctx); err != nil {
		return err
	}
	return g.investigate(ctx)
}

// askPeers admits writes, and sets checked, if another member has finished its check.
func (g *Detector) askPeers(ctx context.Context) error {
	if g.Checked() || !g.c.PeerChecked(ctx) {
		return nil
	}
	if err := g.awaitRisen(ctx); err != nil {
		return err
	}
	g.checked.Store(true)
	g.admit()
	return nil
}

// investigate lists the destination, and acts on what the backups say.
func (g *Detector) investigate(ctx context.Context) error {
	backups, err := list(ctx, g.c.Store)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	own := backups[g.cluster().ID]
	if !g.listed {
		g.listed = true
		g.earlier = takenBy(g.c.Member, own)
	}
	uptime := time.Since(g.started)
	f, err := g.examine(ctx, g.relevant(backups, uptime))
	if err != nil {
		return err
	}
	// A peer that was slow to respond may still show that the cluster has kept running beside the other one.
	for attempt := 1; f.successor != 0 && attempt < peerAttempts; attempt++ {
		if err := g.askPeers(ctx); err != nil {
			return err
		}
		if g.Checked() {
			return g.investigate(ctx)
		}
	}
	if f.rolledBack() {
		g.report(f)
		return g.resolve(ctx, f)
	}
	if err := g.awaitRisen(ctx); err != nil {
		return err
	}
	// Without a backup from before the start, the destination may be an empty mount point. Names have whole seconds.
	mounted := slices.ContainsFunc(own, func(e store.Entry) bool { return e.Age() > uptime+time.Second })
	switch {
	case mounted && !f.partial, g.c.New && len(own) == 0, uptime > maxDoubt:
		g.finish()
	case f.partial:
		g.suspected.Store(false)
		g.admitIfOverdue()
	default:
		g.admit()
	}
	return nil
}

// relevant removes the other clusters that cannot be successors, whatever their revisions.
func (g *Detector) relevant(backups catalog, uptime time.Duration) catalog {
	self := g.cluster()
	// An operator may have moved the backups of a restored cluster away.
	replaceable := len(backups[self.ID]) > 0 || self.FirstRevision > 0 && !g.c.New
	maps.DeleteFunc(backups, func(id uint64, all []store.Entry) bool {
		// A cluster that began while this node was running has not replaced it.
		beganLater := all[0].Age() >= 0 && all[0].Age() < uptime
		return id != self.ID && (g.Checked() || !replaceable || beganLater)
	})
	return backups
}

func (g *Detector) finish() {
	g.checked.Store(true)
	g.finished.Store(true)
	g.admit()
}

func (g *Detector) cluster() system.ClusterRecord {
	state, _ := g.c.Cluster.Changes()
	return state.Cluster
}

// persist repeats a step that needs only a quorum until it succeeds or ctx ends.
func persist(ctx context.Context, step func() error) error {
	for step() != nil {
		if !timing.Sleep(ctx, minPause) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// revision waits for the cluster's revision.
func (g *Detector) revision(ctx context.Context) (revision int64, err error) {
	err = persist(ctx, func() (err error) {
		revision, err = g.c.Revision(ctx)
		return err
	})
	return revision, err
}

// examine compares listed backups with the cluster's revision.
func (g *Detector) examine(ctx context.Context, backups catalog) (finding, error) {
	if len(backups) == 0 {
		return finding{}, nil
	}
	if len(backups.later(g.cluster().ID)) > 0 {
		g.suspected.Store(true)
	}
	current, err := g.revision(ctx)
	if err != nil {
		return finding{}, err
	}
	self := g.cluster()
	at := position{start: g.start.Load(), earlier: g.earlier, current: current, rollback: self.Rollback.Revision}
	return backups.examine(ctx, g.c.Store, self.ID, at), nil
}

// report raises the alert for a rollback, and logs it.
func (g *Detector) report(f finding) {
	g.detected.Store(true)
	if f.successor == 0 {
		g.c.Log.Error("this cluster has lost writes that its backups have, as after a return to a disk snapshot; raising the revision; see docs/operate/disasters.md",
			slog.Int64("revision", g.start.Load()), slog.Int64("backup_revision", f.revision))
		return
	}
	g.c.Log.Error("this cluster has returned with older data after another one had replaced it; raising the revision; see docs/operate/disasters.md",
		slog.String("successor", fmt.Sprintf("%016x", f.successor)), slog.Int64("revision", f.current), slog.Int64("successor_revision", f.revision))
}

// resolve records a rollback, which raises the revision above the finding's, and finishes the check.
func (g *Detector) resolve(ctx context.Context, f finding) error {
	g.suspected.Store(true)
	err := persist(ctx, func() error {
		rev, _ := restore.FirstRevision(time.Now(), max(f.revision, f.current))
		return g.c.Cluster.RecordRollback(ctx, system.RollbackRecord{Successor: f.successor, Revision: rev}, f.revision)
	})
	if err != nil {
		return err
	}
	if err := g.awaitRisen(ctx); err != nil {
		return err
	}
	g.finish()
	return nil
}

// awaitRisen waits until the last rollback, which any node may have recorded, has taken effect.
func (g *Detector) awaitRisen(ctx context.Context) error {
	return persist(ctx, func() error { return g.confirmRisen(ctx) })
}

var errBehind = errors.New("the data shard has not reached the rollback revision")

// confirmRisen is one attempt of awaitRisen.
func (g *Detector) confirmRisen(ctx context.Context) error {
	if err := g.c.Confirm(ctx); err != nil || g.cluster().Rollback.Revision == 0 {
		return err
	}
	current, err := g.c.Revision(ctx)
	if err == nil && current < g.cluster().Rollback.Revision {
		return errBehind
	}
	return err
}

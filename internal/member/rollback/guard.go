// Package rollback detects that a cluster has returned after a restored one had replaced it, and raises its revision.
// See docs/design/rollback.md.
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

	"github.com/latchkey-db/latchkey/internal/backup/restore"
	"github.com/latchkey-db/latchkey/internal/backup/store"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// patience is how long a destination that cannot be listed delays writes, and listTimeout bounds one listing.
	patience    = 5 * time.Second
	listTimeout = 15 * time.Second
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
	// New says that the node is an initial member at its first start, which delays no writes. Its cluster may be much older.
	New bool
	// Confirm passes a read barrier of the system shard, and Revision returns the cluster's current revision.
	Confirm  func(context.Context) error
	Revision func(context.Context) (int64, error)
	// PeerChecked reports whether Guard.Checked holds on another member.
	PeerChecked func(context.Context) bool
	Log         *slog.Logger
}

// Guard is one node's check. It is safe for concurrent use.
type Guard struct {
	c       Config
	started time.Time
	// admit closes admitted.
	admitted chan struct{}
	admit    func()
	// turn is a semaphore that is held during Check.
	turn chan struct{}
	// deferred is a finding that the cluster version keeps the node from recording; protected by turn.
	deferred finding
	// suspected says that a listing has shown a later cluster, so that writes wait for the result.
	suspected, checked, detected atomic.Bool
}

// New returns a guard, which the caller must run.
func New(c Config) *Guard {
	g := &Guard{c: c, started: time.Now(), admitted: make(chan struct{}), turn: make(chan struct{}, 1)}
	g.admit = sync.OnceFunc(func() { close(g.admitted) })
	if c.New {
		g.admit()
	}
	return g
}

// Admitted is closed when the node may create keys.
func (g *Guard) Admitted() <-chan struct{} { return g.admitted }

// Checked reports whether the node has ruled a rollback out or recorded it.
func (g *Guard) Checked() bool { return g.checked.Load() }

// Detected reports whether the destination has backups of a successor.
func (g *Guard) Detected() bool { return g.detected.Load() }

// Run repeats Check until it has a result, and then keeps Detected current until ctx ends.
func (g *Guard) Run(ctx context.Context) {
	if persist(ctx, func() error { return g.c.Confirm(ctx) }) != nil {
		return
	}
	overdue := time.AfterFunc(patience, func() {
		if !g.suspected.Load() {
			g.admit()
		}
	})
	defer overdue.Stop()
	for pause := minPause; ; pause = timing.Backoff(pause, minPause, maxPause) {
		if err := g.Check(ctx); err != nil && ctx.Err() == nil && pause == minPause {
			g.c.Log.Warn("cannot check the backups for a rollback; retrying", slog.String("error", err.Error()))
		}
		if g.Checked() || !timing.Sleep(ctx, pause) {
			break
		}
	}
	g.watchSuccessor(ctx)
}

// Check makes one attempt, unless the node has a result. It must succeed before a backup, which would hide a successor.
func (g *Guard) Check(ctx context.Context) error {
	select {
	case g.turn <- struct{}{}:
		defer func() { <-g.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if g.Checked() {
		return nil
	}
	final, err := g.investigate(ctx)
	if err == nil {
		err = persist(ctx, func() error { return g.confirmRisen(ctx) })
	}
	if err == nil {
		g.checked.Store(final)
		g.admit()
	}
	if err == nil && !final && g.deferred.successor != 0 {
		return system.ErrVersionForRollback
	}
	return err
}

// investigate records a rollback if it finds one, and reports whether the result is final.
func (g *Guard) investigate(ctx context.Context) (final bool, _ error) {
	if g.deferred.successor != 0 {
		return g.record(ctx, g.deferred)
	}
	if g.c.PeerChecked(ctx) {
		return true, nil
	}
	backups, err := list(ctx, g.c.Store)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	self, f, uptime := g.cluster(), finding{}, time.Since(g.started)
	if g.c.New && len(backups[self.ID]) == 0 {
		return true, nil
	}
	// A cluster that began while this node was running has not replaced it.
	maps.DeleteFunc(backups, func(id uint64, all []store.Entry) bool {
		return id != self.ID && all[0].Age() >= 0 && all[0].Age() < uptime
	})
	// An operator may have moved the backups of a restored cluster away.
	if len(backups.later(self.ID)) > 0 && (len(backups[self.ID]) > 0 || self.FirstRevision > 0) {
		g.suspected.Store(true)
		if f, err = g.examine(ctx, backups); err != nil {
			return false, err
		}
	}
	if f.successor != 0 {
		return g.record(ctx, f)
	}
	// Without a backup from before the start, the destination may be an empty mount point. Names have whole seconds.
	mounted := slices.ContainsFunc(backups[self.ID], func(e store.Entry) bool { return e.Age() > uptime+time.Second })
	return mounted && !f.partial || uptime > maxDoubt, nil
}

func (g *Guard) cluster() system.ClusterRecord {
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

// examine compares the backups with the cluster's revision, and reports a successor.
func (g *Guard) examine(ctx context.Context, backups catalog) (finding, error) {
	var current int64
	if err := persist(ctx, func() (err error) {
		current, err = g.c.Revision(ctx)
		return err
	}); err != nil {
		return finding{}, err
	}
	f := backups.examine(ctx, g.c.Store, g.cluster().ID, current)
	if f.successor != 0 {
		g.detected.Store(true)
		g.c.Log.Error("this cluster has returned with older data after another one had replaced it; raising the revision; see docs/operate/disasters.md",
			slog.String("successor", fmt.Sprintf("%016x", f.successor)), slog.Int64("revision", current), slog.Int64("successor_revision", f.revision))
	}
	return f, nil
}

// record raises the revision above a successor's, and reports whether the cluster version has allowed that.
func (g *Guard) record(ctx context.Context, f finding) (recorded bool, err error) {
	err = persist(ctx, func() error {
		rev, _ := restore.FirstRevision(time.Now(), f.revision)
		err := g.c.Cluster.RecordRollback(ctx, system.RollbackRecord{Successor: f.successor, Revision: rev}, f.revision)
		if recorded = err == nil; !errors.Is(err, system.ErrVersionForRollback) {
			return err
		}
		if g.deferred != f {
			g.c.Log.Error("fencing tokens stay below the successor's", slog.String("reason", err.Error()))
		}
		g.deferred = f
		return nil
	})
	return recorded, err
}

var errBehind = errors.New("the data shard has not reached the rollback revision")

// confirmRisen checks that the last rollback, which any node may have recorded, has taken effect.
func (g *Guard) confirmRisen(ctx context.Context) error {
	if err := g.c.Confirm(ctx); err != nil || g.cluster().Rollback.Revision == 0 {
		return err
	}
	current, err := g.c.Revision(ctx)
	if err == nil && current < g.cluster().Rollback.Revision {
		return errBehind
	}
	return err
}

// watchSuccessor lists the destination after each rollback, until the successor's backups are gone.
func (g *Guard) watchSuccessor(ctx context.Context) {
	var resolved system.RollbackRecord
	for ctx.Err() == nil {
		state, changed := g.c.Cluster.Changes()
		r := state.Cluster.Rollback
		if r == resolved {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		if backups, err := list(ctx, g.c.Store); err == nil {
			if g.detected.Store(len(backups[r.Successor]) > 0); !g.Detected() {
				resolved = r
			}
		}
		timing.Sleep(ctx, maxPause)
	}
}

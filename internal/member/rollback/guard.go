// Package rollback detects that a cluster has returned after a restored one had replaced it, and raises its revision.
// See docs/design/rollback.md.
package rollback

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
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
	// New says that the node has just created the cluster, which therefore has no successor.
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
	c Config
	// admit closes admitted.
	admitted chan struct{}
	admit    func()
	// turn is a semaphore that is held during Check.
	turn chan struct{}
	// suspected says that a listing has shown a later cluster, so that writes wait for the result.
	suspected, checked, detected atomic.Bool
}

// New returns a guard, which the caller must run.
func New(c Config) *Guard {
	g := &Guard{c: c, admitted: make(chan struct{}), turn: make(chan struct{}, 1)}
	g.admit = sync.OnceFunc(func() { close(g.admitted) })
	if c.New {
		g.checked.Store(true)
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
	for g.c.Confirm(ctx) != nil {
		if !timing.Sleep(ctx, minPause) {
			return
		}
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
	if g.c.PeerChecked(ctx) {
		return g.finish(ctx)
	}
	backups, err := list(ctx, g.c.Store)
	switch self := g.cluster().ID; {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case len(backups[self]) == 0: // the destination is new, or not mounted yet
		g.admit()
		return nil
	case len(backups.later(self)) > 0:
		g.suspected.Store(true)
		if err := persist(ctx, func() error { return g.rise(ctx, backups) }); err != nil {
			return err
		}
	}
	return g.finish(ctx)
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

// rise records a rollback if the backups show one.
func (g *Guard) rise(ctx context.Context, backups catalog) error {
	current, err := g.c.Revision(ctx)
	if err != nil {
		return err
	}
	successor, above := backups.successor(ctx, g.c.Store, g.cluster().ID, current)
	if successor == 0 {
		return nil
	}
	g.detected.Store(true)
	g.c.Log.Error("this cluster has returned with older data after another one had replaced it; raising the revision; see docs/disasters.md",
		slog.String("successor", fmt.Sprintf("%016x", successor)), slog.Int64("revision", current), slog.Int64("successor_revision", above))
	rev, _ := restore.FirstRevision(time.Now(), above)
	err = g.c.Cluster.RecordRollback(ctx, system.RollbackRecord{Successor: successor, Revision: rev}, above)
	if errors.Is(err, system.ErrVersionForRollback) {
		g.c.Log.Error("fencing tokens are below the successor's; restore a backup", slog.String("reason", err.Error()))
		return nil
	}
	return err
}

var errBehind = errors.New("the data shard has not reached the rollback revision")

// finish admits writes when the last rollback, which any node may have recorded, has taken effect.
func (g *Guard) finish(ctx context.Context) error {
	err := persist(ctx, func() error {
		if err := g.c.Confirm(ctx); err != nil || g.cluster().Rollback.Revision == 0 {
			return err
		}
		current, err := g.c.Revision(ctx)
		if err == nil && current < g.cluster().Rollback.Revision {
			return errBehind
		}
		return err
	})
	if err == nil {
		g.checked.Store(true)
		g.admit()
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

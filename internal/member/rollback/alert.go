package rollback

import (
	"context"
	"slices"

	"github.com/latchkey-db/latchkey/internal/backup/store"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/system"
)

// Detected reports whether the destination has backups of a history that a rollback has abandoned.
func (g *Guard) Detected() bool { return g.detected.Load() }

// watchAbandoned lists the destination after each rollback, until the backups of the abandoned history are gone.
func (g *Guard) watchAbandoned(ctx context.Context) {
	var resolved system.RollbackRecord
	var own []store.Candidate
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
			remain := len(backups[r.Successor]) > 0
			if r.Successor == 0 {
				own = rank(ctx, g.c.Store, backups[state.Cluster.ID], own)
				remain = anyBelow(own, r.Revision)
			}
			g.detected.Store(remain)
			if !remain && !slices.ContainsFunc(own, store.Candidate.Undecided) {
				resolved = r
			}
		}
		timing.Sleep(ctx, maxPause)
	}
}

// rank is store.Rank with a timeout.
func rank(ctx context.Context, s store.Store, backups []store.Entry, previous []store.Candidate) []store.Candidate {
	ctx, cancel := context.WithTimeout(ctx, headerTimeout)
	defer cancel()
	return store.Rank(ctx, s, backups, previous)
}

// anyBelow reports whether a backup is known to be below a revision.
func anyBelow(backups []store.Candidate, revision int64) bool {
	return slices.ContainsFunc(backups, func(b store.Candidate) bool { return b.Err == nil && b.Revision < revision })
}

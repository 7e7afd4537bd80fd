package rollback

import (
	"context"
	"slices"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/system"
)

// Detected reports whether the destination has backups of a history that a rollback has abandoned.
func (g *Detector) Detected() bool { return g.detected.Load() }

// abandoned is what a node has learned about the backups of an abandoned history.
type abandoned struct {
	// gone is the last rollback of which no such backups remain.
	gone system.RollbackRecord
	// own caches the headers of this cluster's backups.
	own []store.Candidate
}

// watchAbandoned lists the destination after each rollback, until the backups of the abandoned history are gone.
func (g *Detector) watchAbandoned(ctx context.Context) {
	var known abandoned
	for ctx.Err() == nil {
		state, changed := g.c.Cluster.Changes()
		if state.Cluster.Rollback == known.gone {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		g.updateAlert(ctx, state.Cluster, &known)
		timing.Sleep(ctx, maxPause)
	}
}

// updateAlert sets Detected from one listing, unless the backups that the last rollback abandoned are known to be gone.
func (g *Detector) updateAlert(ctx context.Context, cluster system.ClusterRecord, known *abandoned) {
	r := cluster.Rollback
	if r == known.gone {
		return
	}
	backups, err := list(ctx, g.c.Store)
	if err != nil {
		return
	}
	remain := len(backups[r.Successor]) > 0
	if r.Successor == 0 {
		known.own = rank(ctx, g.c.Store, backups[cluster.ID], known.own)
		remain = anyBelow(known.own, r.Revision)
	}
	g.detected.Store(remain)
	if !remain && !slices.ContainsFunc(known.own, store.Candidate.Undecided) {
		known.gone = r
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

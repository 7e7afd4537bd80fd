package rollback

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/backup/store"
)

const (
	// headerTimeout bounds the reads of all headers.
	headerTimeout = 5 * time.Second
	// maxLead is how far a successor's revision may be ahead of the restore clock: one year.
	maxLead = 365 * 24 * 3600 * restore.RevisionsPerSecond
)

// catalog has each cluster's complete backups, in the order of their names.
type catalog map[uint64][]store.Entry

func list(ctx context.Context, s store.Store) (catalog, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	clusters, err := store.Catalog(ctx, s)
	for id, entries := range clusters {
		clusters[id] = slices.DeleteFunc(entries, func(e store.Entry) bool { return !e.Complete })
		if len(clusters[id]) == 0 {
			delete(clusters, id)
		}
	}
	return clusters, err
}

// last returns the time of a cluster's last backup, or the zero time.
func (c catalog) last(cluster uint64) (t time.Time) {
	if id, found := store.LastComplete(c[cluster]); found {
		t = id.Time()
	}
	return t
}

// later returns the other clusters whose last backup is no older than that of self.
func (c catalog) later(self uint64) []uint64 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c)), func(id uint64) bool { return id == self || c.last(id).Before(c.last(self)) })
}

// finding is what the backups say about a rollback.
type finding struct {
	// revision is the highest one of the lost backups and the successors' backups, or 0 if there are none.
	revision int64
	// successor is 0 if there is none.
	successor uint64
	// current is the cluster's revision at the time of the finding.
	current int64
	// partial says that a header could not be read, so a later attempt may find more.
	partial bool
}

func (f finding) rolledBack() bool { return f.revision != 0 }

// examine looks for lost backups of self, and for a cluster that has replaced self and passed its current revision.
func (c catalog) examine(ctx context.Context, s store.Store, self uint64, at position) finding {
	ctx, cancel := context.WithTimeout(ctx, headerTimeout)
	defer cancel()
	clock := func(t time.Time) int64 {
		rev, _ := restore.FirstRevision(t, at.current)
		return rev
	}
	own := store.Rank(ctx, s, c[self], nil)
	limit := max(clock(time.Now()), clock(c.last(self))) + maxLead // this node's clock may not be set yet
	f := finding{current: at.current, partial: slices.ContainsFunc(own, store.Candidate.Undecided)}
	for _, other := range c.later(self) {
		backups := store.Rank(ctx, s, c[other], nil)
		f.partial = f.partial || slices.ContainsFunc(backups, store.Candidate.Undecided)
		newest := backups[0].Revision
		if backups[0].Err != nil || newest > limit {
			var passed bool
			newest, passed = restore.FirstRevision(c.last(other), at.current)
			if !passed {
				continue
			}
		}
		if newest > limit {
			newest = clock(time.Now())
		}
		if newest > max(f.revision, at.current) && !concurrent(own, backups) {
			f.successor = other
			f.revision = newest
		}
	}
	for _, b := range own {
		if at.lost(b) && b.Revision <= limit {
			f.revision = max(f.revision, b.Revision)
		}
	}
	return f
}

// concurrent reports whether a cluster may have kept running below another one's revisions.
func concurrent(own, other []store.Candidate) bool {
	for _, a := range own {
		for _, b := range other {
			if a.Started > b.Started && (a.Undecided() || b.Undecided() || a.Err == nil && b.Err == nil && a.Revision < b.Revision) {
				return true
			}
		}
	}
	return false
}

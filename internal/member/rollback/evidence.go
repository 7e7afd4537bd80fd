package rollback

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/backup/restore"
	"github.com/latchkey-db/latchkey/internal/backup/store"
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
		if clusters[id] = slices.DeleteFunc(entries, func(e store.Entry) bool { return !e.Complete }); len(clusters[id]) == 0 {
			delete(clusters, id)
		}
	}
	return clusters, err
}

// last returns the time of a cluster's last backup, which must exist.
func (c catalog) last(cluster uint64) time.Time {
	return c[cluster][len(c[cluster])-1].Time()
}

// later returns the other clusters whose last backup is no older than that of self.
func (c catalog) later(self uint64) []uint64 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c)), func(id uint64) bool { return id == self || c.last(id).Before(c.last(self)) })
}

// successor returns the cluster that has replaced self and passed its current revision, with the revision of that
// cluster's backups. The ID is 0 if there is none.
func (c catalog) successor(ctx context.Context, s store.Store, self uint64, current int64) (id uint64, revision int64) {
	ctx, cancel := context.WithTimeout(ctx, headerTimeout)
	defer cancel()
	clock := func(t time.Time) int64 {
		rev, _ := restore.FirstRevision(t, current)
		return rev
	}
	own := store.Rank(ctx, s, c[self], nil)
	limit := max(clock(time.Now()), clock(c.last(self))) + maxLead // this node's clock may not be set yet
	revision = current
	for _, other := range c.later(self) {
		backups := store.Rank(ctx, s, c[other], nil)
		newest := backups[0].Revision
		if backups[0].Err != nil || newest > limit {
			estimate, ahead := restore.FirstRevision(c.last(other), current)
			switch newest = estimate; {
			case !ahead:
				continue
			case estimate > limit:
				newest = clock(time.Now())
			}
		}
		if newest > revision && !concurrent(own, backups) {
			id, revision = other, newest
		}
	}
	return id, revision
}

// concurrent reports whether a cluster kept running below another one's revisions.
func concurrent(own, other []store.Candidate) bool {
	for _, a := range own {
		for _, b := range other {
			if a.Err == nil && b.Err == nil && a.Started > b.Started && a.Revision < b.Revision {
				return true
			}
		}
	}
	return false
}

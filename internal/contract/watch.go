package contract

import (
	"context"

	"github.com/latchkey-db/latchkey/mvcc"
)

// Watches opens groups of watchers.
type Watches interface {
	NewWatchGroup() WatchGroup
}

// WatchGroup is the watchers of one client stream or lock queue. One goroutine calls its methods.
//
// If a method returns later, the result is not known yet, and Ready tells when to call again.
type WatchGroup interface {
	Watchers
	// Pace charges the group to the client stream of ctx, if it has one. It must be called before Add.
	Pace(ctx context.Context)
	// Progress returns a revision up to which Poll has returned every event. It has none if the group is empty, or if
	// a watcher lags, starts in the future or has ended.
	Progress() (rev int64, ok, later bool)
	// ProgressOf is Progress for one watcher.
	ProgressOf(id int64) (rev int64, ok, later bool)
	// Delivered reports whether Poll has returned a watcher's events up to an issued revision.
	Delivered(id, rev int64) (ok, later bool)
}

// Watchers is the part of a WatchGroup that delivers events.
type Watchers interface {
	// Add starts a watcher under a free ID. Without a start in o, it sees every event after rev.
	Add(id int64, o mvcc.WatchOptions) (rev int64)
	// Remove ends a watcher and reports whether it existed.
	Remove(id int64) bool
	// Ready is readable when Poll may have a batch.
	Ready() <-chan struct{}
	Poll() (mvcc.WatchBatch, bool, error)
	// Close ends all watchers.
	Close()
}

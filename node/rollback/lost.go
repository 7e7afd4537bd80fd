package rollback

import (
	"slices"

	"github.com/latchkey-db/latchkey/backup/store"
)

// position is where a cluster stands in its history. The revisions come from linearizable reads.
type position struct {
	// start is the revision before the node admitted writes, and earlier are the backups that are known to precede it.
	start   int64
	earlier []store.Entry
	// current is the revision after the listing of the backups.
	current int64
	// rollback is the last rollback revision, or 0.
	rollback int64
}

// lost reports whether one of the cluster's own backups has writes that the cluster has lost since its last rollback.
func (p position) lost(b store.Candidate) bool {
	switch {
	case b.Err != nil, b.Revision < p.rollback:
		return false
	case slices.Contains(p.earlier, b.Entry):
		return b.Revision > p.start
	}
	return b.Revision > p.current
}

// takenBy returns the backups that a member took.
func takenBy(member uint64, backups []store.Entry) []store.Entry {
	return slices.DeleteFunc(slices.Clone(backups), func(e store.Entry) bool { return e.Node != member })
}

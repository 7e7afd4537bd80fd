package restore

import "time"

const (
	// maxClockRevision leaves room below 2^53, up to which JSON numbers and Lua are exact.
	maxClockRevision = 1<<53 - 1<<50
	// fallbackBump is the bump for a backup whose revision is ahead of the clock.
	fallbackBump = 1_000_000_000
)

// FirstRevision returns the revision, above a given one, at which a cluster restored at time now
// starts: the Unix time in microseconds. It exceeds every revision of the original cluster and of
// earlier restores if those averaged fewer than a million revisions per second. fromClock is false
// if the clock is too far behind for that.
func FirstRevision(now time.Time, above int64) (rev int64, fromClock bool) {
	if rev := min(now.UnixMicro(), maxClockRevision); rev > above {
		return rev, true
	}
	return above + fallbackBump, false
}

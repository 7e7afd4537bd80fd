package restore

import "time"

const (
	// RevisionsPerSecond is the rate of the restore clock. A second restore starts above a cluster
	// that averaged fewer.
	RevisionsPerSecond = 100_000
	// DigitLimit is the lowest revision with 15 digits. Lua's cjson writes numbers with 14.
	DigitLimit = 100_000_000_000_000
	// ClockVersion is the first cluster version whose releases restore by the restore clock.
	ClockVersion = 11

	// epochMicros is 2026-01-01 UTC, when the restore clock was 0. It reaches DigitLimit in September 2057.
	// A later epoch or a lower rate would make fencing tokens repeat.
	epochMicros = 1_767_225_600_000_000
	// maxClockRevision leaves room below 2^53, up to which JSON numbers and Lua are exact.
	maxClockRevision = 1<<53 - 1<<50
	// fallbackBump is the bump for a backup whose revision is ahead of the clock.
	fallbackBump = 1_000_000_000
)

// FirstRevision returns the revision, above a given one, at which a cluster restored at time now
// starts. Below DigitLimit that is the restore clock's value. From there on it is the Unix time in
// microseconds, at which release 9a75e2c started all restored clusters. fromClock is false if the
// given revision is ahead of its clock; another restore may then return the same revision.
func FirstRevision(now time.Time, above int64) (rev int64, fromClock bool) {
	rev = now.UnixMicro()
	// The backup alone selects the clock, so that all its restores use the same one.
	if above < DigitLimit {
		rev = (rev - epochMicros) / (1_000_000 / RevisionsPerSecond)
	}
	rev = min(rev, maxClockRevision)
	if rev > above {
		return rev, true
	}
	return above + fallbackBump, false
}

package lease

import (
	"math"
	"time"
)

const (
	slotEnd = iota
	slotCheckpoint
	slotCount
)

// timer is a lease on the clock. All times are in the clock's own time. It has no pointers, and
// takes 48 bytes with its ID.
type timer struct {
	// deadline is the time after which the lease may expire.
	deadline time.Duration
	// at is the time that the timer is or was last queued under in each queue. index is its position
	// there, or absent.
	at    [slotCount]time.Duration
	index [slotCount]int32
	// packed holds, from its lowest bit: the TTL in seconds, the flags, and the mark.
	packed uint64
}

const (
	// ttlBits fit the seconds of the longest duration, so that no TTL is shortened.
	ttlBits   = 34
	ttlMask   = 1<<ttlBits - 1
	markShift = ttlBits + 5
)

type timerFlag uint64

const (
	// timerCheckpointed says that the last checkpoint may still be in effect in the log.
	timerCheckpointed timerFlag = 1 << (ttlBits + iota)
	// timerEnding says that the lease's end is in flight or decided.
	timerEnding
	// timerInherited says that the lease is from an earlier term and has not been renewed in this
	// one.
	timerInherited
	// timerRenewed says that the lease was granted or renewed in this term, and not checkpointed since.
	timerRenewed
	// timerCountdown is keys.IsCountdown of the lease.
	timerCountdown
)

// newTimer returns a timer that is in no queue. ttl is in seconds.
func newTimer(ttl int64) timer {
	return timer{packed: uint64(min(max(ttl, 0), ttlMask)), index: [slotCount]int32{absent, absent}}
}

func (t *timer) is(f timerFlag) bool { return t.packed&uint64(f) != 0 }
func (t *timer) set(f timerFlag)     { t.packed |= uint64(f) }
func (t *timer) unset(f timerFlag)   { t.packed &^= uint64(f) }

// ttl returns the TTL, or the longest duration if it is longer.
func (t *timer) ttl() time.Duration {
	seconds := t.packed & ttlMask
	if seconds > math.MaxInt64/uint64(time.Second) {
		return math.MaxInt64
	}
	return time.Duration(seconds) * time.Second
}

// checkpointSeq counts the checkpoints. It wraps after 2^25 of them, which take months; it must differ only during one renewal.
func (t *timer) checkpointSeq() uint32 { return uint32(t.packed >> markShift) }

// checkpointed records that the lease has a new checkpoint, which is or may be in the log.
func (t *timer) checkpointed() {
	t.packed += 1 << markShift
	t.set(timerCheckpointed)
	t.unset(timerRenewed)
}

// nextCheckpoint returns the time of the lease's next checkpoint. Only a renewal changes that time
// without moving the timer in the queue.
func (t *timer) nextCheckpoint() time.Duration {
	if t.is(timerRenewed) {
		return t.deadline - max(t.ttl()/2, t.ttl()-t.checkpointInterval())
	}
	return t.at[slotCheckpoint]
}

// countdownCheckpoints is how often a long countdown is checkpointed. A leader change prolongs it by at most one interval.
const countdownCheckpoints = 64

// checkpointInterval returns the longest time between two checkpoints of an idle lease.
func (t *timer) checkpointInterval() time.Duration {
	if t.is(timerCountdown) {
		return max(t.ttl()/countdownCheckpoints, time.Second)
	}
	return t.ttl()
}

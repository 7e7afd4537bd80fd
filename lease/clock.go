package lease

import (
	"math"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

const (
	// maxTicks is the most that one call of Advance moves the clock.
	maxTicks = 2
	// graceTicks is the length of the grace period after a late Advance, in which no lease expires.
	graceTicks = 3
	// minCheckpointTicks is the shortest remaining time that is worth a checkpoint.
	minCheckpointTicks = 5
	// inheritedPart and inheritedSilence schedule the first checkpoint of a lease from an earlier
	// term that has not been renewed in this one. It is due after 1/inheritedPart of the TTL or after
	// inheritedSilence, whichever is shorter. Another follows each time the idle time has grown by
	// half. So at least two thirds of a term count against the lease, and a dead lease expires even
	// if leaders change more often than every half TTL.
	inheritedPart    = 8
	inheritedSilence = 5 * time.Second
)

// Status is the outcome of a renewal.
type Status uint8

const (
	// Unknown says that there is no such lease.
	Unknown Status = iota + 1
	// Live says that the lease was renewed.
	Live
	// Checkpointed says that the lease was renewed, but the log may have a checkpoint for it. An entry that
	// clears the checkpoint must apply before the renewal is acknowledged.
	Checkpointed
	// Ending says that the lease's expiry or revocation is in flight. The lease was not renewed, and
	// the outcome of that command decides the response.
	Ending
)

// String returns the name of the status.
func (s Status) String() string {
	switch s {
	case Unknown:
		return "unknown"
	case Live:
		return "live"
	case Checkpointed:
		return "aged"
	case Ending:
		return "ending"
	}
	return "invalid"
}

// Renewal is the result of Renew.
type Renewal struct {
	Status Status
	// CheckpointSeq identifies the latest checkpoint of a Checkpointed lease. Pass it to CheckpointCleared.
	CheckpointSeq uint32
}

// Checkpoint is a lease checkpoint: the remaining time of a lease that has not been renewed for a while.
type Checkpoint struct {
	ID        int64
	Remaining time.Duration
}

// Clock keeps the deadlines of the leases whose shard this node leads. It is reset for each term.
// It is not safe for concurrent use: the leader's mutex protects it.
//
// Each now argument is a reading of the caller's monotonic clock. Readings may arrive slightly out
// of order, because callers take them before they lock the mutex. An older reading counts as the
// newest one that Advance has seen, so time never goes backwards.
type Clock struct {
	tick time.Duration

	// fired is the reading passed to the last Advance.
	fired time.Duration
	// time is the clock's own time at the last Advance, 0 at Start.
	//
	// Invariant: it grows by no more than fired does.
	time time.Duration
	// quiet is the end of the grace period, in the clock's own time. No lease expires before it.
	quiet time.Duration

	timers      *idMap[timer]
	ends        queue
	checkpoints queue
}

// NewClock returns a clock without leases that expects to be advanced about
// every tick, a positive duration.
func NewClock(tick time.Duration) *Clock {
	timers := new(idMap[timer])
	return &Clock{
		tick:        tick,
		timers:      timers,
		ends:        queue{timers: timers, kind: slotEnd},
		checkpoints: queue{timers: timers, kind: slotCheckpoint},
	}
}

// Start begins a term: it replaces all leases with those of records. Each gets its full TTL from
// now, or the remaining time of its checkpoint if it has one. A lease that is ending has no
// deadline and is never due.
func (c *Clock) Start(now time.Duration, records []Record) {
	c.reset(now, len(records))
	for _, r := range records {
		c.inherit(r)
	}
}

// StartFrom is Start with the leases of a table, whose records it does not copy. It returns those that are
// ending, by ascending ID. It holds the table's read lock meanwhile.
func (c *Clock) StartFrom(now time.Duration, table *Table) (ending []Record) {
	c.reset(now, table.Len())
	table.eachRecord(func(r Record) {
		c.inherit(r)
		if r.Ending {
			ending = append(ending, r)
		}
	})
	return sortedByID(ending)
}

// reset forgets every lease and makes room for count of them.
func (c *Clock) reset(now time.Duration, count int) {
	*c = *NewClock(c.tick)
	c.fired = now
	c.ends.heap, c.checkpoints.heap = make([]uint32, 0, count), make([]uint32, 0, count)
	c.timers.reserve(count)
}

// inherit adds a lease of an earlier term.
func (c *Clock) inherit(r Record) {
	pos, t := c.add(r.ID, r.TTL)
	if r.Ending {
		t.set(timerEnding)
		return
	}
	t.deadline = t.ttl()
	if r.Checkpoint > 0 {
		t.deadline = min(t.deadline, r.Checkpoint)
		t.checkpointed()
	}
	t.set(timerInherited)
	t.at[slotCheckpoint] = min(t.deadline/2, t.ttl()/inheritedPart, inheritedSilence, t.checkpointInterval())
	c.schedule(pos)
}

// Advance moves the clock forward to now, but by at most two ticks. If more time has passed since
// the last call, it starts a grace period of a few ticks.
func (c *Clock) Advance(now time.Duration) {
	if now <= c.fired {
		return
	}
	late := now-c.fired > c.step()
	c.time, c.fired = c.at(now), now
	if late {
		c.quiet = c.time + graceTicks*c.tick
	}
}

// Grant starts the timer of a new lease with a TTL of ttl seconds.
func (c *Clock) Grant(now time.Duration, id, ttl int64) {
	pos, _ := c.add(id, ttl)
	c.renew(now, pos)
}

// Renew gives lease id its full TTL from now, unless it is ending. The Renewal says what the
// response to the client must wait for.
func (c *Clock) Renew(now time.Duration, id int64) Renewal {
	pos, t := c.find(id)
	switch {
	case t == nil:
		return Renewal{Status: Unknown}
	case t.is(timerEnding):
		return Renewal{Status: Ending}
	}
	c.renew(now, pos)
	if t.is(timerCheckpointed) {
		return Renewal{Status: Checkpointed, CheckpointSeq: t.checkpointSeq()}
	}
	return Renewal{Status: Live}
}

// CheckpointCleared records that an entry that clears the checkpoint of lease id has applied. mark is what
// Renew returned before that entry was proposed. If CheckpointsDue has returned the lease since then, the
// new checkpoint follows that entry in the log, so the lease stays checkpointed.
func (c *Clock) CheckpointCleared(id int64, mark uint32) {
	if t := c.timers.get(id); t != nil && t.checkpointSeq() == mark {
		t.unset(timerCheckpointed)
	}
}

// Remove deletes the timers of leases that no longer exist. Unknown IDs are ignored.
func (c *Clock) Remove(ids ...int64) {
	for _, id := range ids {
		pos, t := c.find(id)
		if t == nil {
			continue
		}
		c.ends.remove(t)
		c.checkpoints.remove(t)
		c.timers.remove(id)
		if int(pos) < c.timers.len() {
			c.ends.moved(pos)
			c.checkpoints.moved(pos)
		}
	}
}

// Due returns up to limit leases whose deadline has passed, earliest deadline first, and marks them
// as ending. The caller proposes their expiry and then calls either Remove or Withdraw. During a
// grace period nothing is due.
func (c *Clock) Due(limit int) []int64 {
	if c.time < c.quiet {
		return nil
	}
	var due []int64
	for len(due) < limit {
		id, t := c.ends.front(c.time)
		if t == nil {
			break
		}
		if t.deadline > t.at[slotEnd] {
			c.ends.refile(t, t.deadline)
			continue
		}
		t.set(timerEnding)
		c.ends.remove(t)
		c.checkpoints.remove(t)
		due = append(due, id)
	}
	return due
}

// CountDue returns an upper bound of the number of leases that Due(limit) would return now. It is
// at most limit.
func (c *Clock) CountDue(limit int) int {
	if c.time < c.quiet {
		return 0
	}
	return c.ends.countUpTo(c.time, limit)
}

// MayBeDue reports whether Due may return a lease now. It has no false negatives.
func (c *Clock) MayBeDue() bool { return c.time >= c.quiet && c.ends.reached(c.time) }

// MayNeedCheckpoint reports whether CheckpointsDue may return a lease now. It has no false negatives.
func (c *Clock) MayNeedCheckpoint() bool { return c.time >= c.quiet && c.checkpoints.reached(c.time) }

// Withdraw records that the proposed expiry of lease id will never apply. The lease is live again,
// and is due at once unless it is renewed first.
func (c *Clock) Withdraw(id int64) {
	pos, t := c.find(id)
	if t == nil || !t.is(timerEnding) {
		return
	}
	t.unset(timerEnding)
	c.schedule(pos)
	// Queue it after the leases that are already due, so that leases whose expiry keeps failing do
	// not starve them.
	c.ends.refile(t, max(t.deadline, c.time))
}

// End records that the end of lease id is decided. The lease is never due again.
func (c *Clock) End(id int64) {
	t := c.timers.get(id)
	if t == nil {
		return
	}
	t.set(timerEnding)
	c.ends.remove(t)
	c.checkpoints.remove(t)
}

// Ending reports whether the expiry or revocation of lease id is in flight or decided.
func (c *Clock) Ending(id int64) bool {
	t := c.timers.get(id)
	return t != nil && t.is(timerEnding)
}

// CheckpointsDue returns up to limit leases that need a checkpoint. A lease needs one after half its TTL
// without a renewal, and again each time its remaining time has halved, down to five ticks. A lease
// that has not been renewed in this term needs one earlier; see inheritedPart. The returned leases
// count as checkpointed from now on, because the caller proposes their checkpoints. During a grace
// period it returns none.
func (c *Clock) CheckpointsDue(limit int) []Checkpoint {
	if c.time < c.quiet {
		return nil
	}
	var aging []Checkpoint
	for len(aging) < limit {
		id, t := c.checkpoints.front(c.time)
		if t == nil {
			break
		}
		if at := t.nextCheckpoint(); at > t.at[slotCheckpoint] {
			c.checkpoints.refile(t, at)
			continue
		}
		remaining := t.deadline - c.time
		if remaining < minCheckpointTicks*c.tick {
			c.checkpoints.remove(t)
			continue
		}
		next := max(remaining/2, remaining-t.checkpointInterval())
		if t.is(timerInherited) {
			next = max(next, remaining-c.time/2)
		}
		t.checkpointed()
		c.checkpoints.refile(t, t.deadline-next)
		aging = append(aging, Checkpoint{ID: id, Remaining: remaining})
	}
	return aging
}

// Remaining returns the remaining time of lease id, which is never negative, and whether the lease
// exists.
func (c *Clock) Remaining(now time.Duration, id int64) (time.Duration, bool) {
	t := c.timers.get(id)
	if t == nil {
		return 0, false
	}
	return max(0, t.deadline-c.at(now)), true
}

// Overdue returns how long before the last Advance the deadline of lease id passed, or 0.
func (c *Clock) Overdue(id int64) time.Duration {
	if t := c.timers.get(id); t != nil {
		return max(0, c.time-t.deadline)
	}
	return 0
}

// Len returns the number of leases on the clock. While it is 0 nothing can
// become due and the clock need not be advanced.
func (c *Clock) Len() int { return c.timers.len() }

// at returns the clock's own time at the reading now.
func (c *Clock) at(now time.Duration) time.Duration {
	return c.time + max(0, min(now-c.fired, c.step()))
}

func (c *Clock) step() time.Duration { return maxTicks * c.tick }

func (c *Clock) renew(now time.Duration, pos uint32) {
	t := &c.timers.at(pos).value
	t.deadline = addTime(c.at(now), t.ttl())
	t.set(timerRenewed)
	t.unset(timerInherited)
	c.schedule(pos)
}

func (c *Clock) schedule(pos uint32) {
	t := &c.timers.at(pos).value
	c.ends.schedule(pos, t.deadline)
	c.checkpoints.schedule(pos, t.nextCheckpoint())
}

// find returns the timer of a lease with its position, or nil.
func (c *Clock) find(id int64) (pos uint32, t *timer) {
	pos, ok := c.timers.find(id)
	if !ok {
		return 0, nil
	}
	return pos, &c.timers.at(pos).value
}

// add replaces the timer of a lease with a new one that is in no queue.
func (c *Clock) add(id, ttl int64) (pos uint32, t *timer) {
	c.Remove(id)
	t = c.timers.put(id)
	*t = newTimer(ttl)
	if keys.IsCountdown(id) {
		t.set(timerCountdown)
	}
	return c.timers.n - 1, t
}

// addTime returns the sum of two durations that are not negative, or the longest
// duration.
func addTime(a, b time.Duration) time.Duration {
	if a > math.MaxInt64-b {
		return math.MaxInt64
	}
	return a + b
}

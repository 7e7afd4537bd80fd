package lease

import (
	"math"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

const (
	// maxTicks is how far one firing moves the clock at most.
	maxTicks = 2
	// graceTicks is for how long nothing ends after a late firing.
	graceTicks = 3
	// minAgingTicks bounds how small a remainder is worth logging.
	minAgingTicks = 5
	// inheritedPart and inheritedSilence say how soon a lease that was there before the
	// term is logged as aging: after this part of its TTL, or this time, if it has been
	// silent since the term began; then each time its silence has grown by half. So two
	// thirds of a term count at the least, and leaders that change faster than half a TTL
	// don't keep a dead lease for ever.
	inheritedPart    = 8
	inheritedSilence = 5 * time.Second
)

// Status is what a renewal found.
type Status uint8

const (
	// Unknown says that there is no such lease.
	Unknown Status = iota + 1
	// Live says that the lease was renewed.
	Live
	// Aged says that the lease was renewed, but that a remainder may be in the
	// log: "fresh" must be applied behind it before the renewal is answered.
	Aged
	// Ending says that the end of the lease is under way. Nothing was renewed; the
	// outcome decides.
	Ending
)

// String returns the standing as a word.
func (s Status) String() string {
	switch s {
	case Unknown:
		return "unknown"
	case Live:
		return "live"
	case Aged:
		return "aged"
	case Ending:
		return "ending"
	}
	return "invalid"
}

// Renewal is the answer to Renew.
type Renewal struct {
	Status Status
	// Mark names the remainder that an Aged lease has in the log, for Fresh.
	Mark uint32
}

// Aging is what remains of a lease that has been silent.
type Aging struct {
	ID        int64
	Remaining time.Duration
}

// Clock keeps the deadlines of the leases whose shard this node leads. It is
// made anew for each term. It is not safe for concurrent use: the leader's
// mutex guards it.
//
// Every now is the caller's monotonic reading. Readings may come a little out of
// order, as they do when they are taken before the mutex; a late one counts as
// the newest seen by Advance, never as time gone backwards.
type Clock struct {
	tick time.Duration

	// fired is the reading of the last firing.
	fired time.Duration
	// time is the clock's own time at the last firing, 0 at Start.
	//
	// Invariant: it grows by no more than fired does.
	time time.Duration
	// quiet is the moment of the clock's own time before which nothing ends.
	quiet time.Duration

	timers *idMap[timer]
	ends   queue
	ages   queue
}

// NewClock returns a clock without leases that expects to be advanced about
// every tick, a positive duration.
func NewClock(tick time.Duration) *Clock {
	timers := new(idMap[timer])
	return &Clock{
		tick:   tick,
		timers: timers,
		ends:   queue{timers: timers, kind: slotEnd},
		ages:   queue{timers: timers, kind: slotAge},
	}
}

// Start begins a term: it forgets every lease and sets the clock for those of
// records. Each has its full TTL from now, or its logged remainder if it is
// aging. A lease that is ending has no deadline and is never due.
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
	c.ends.heap, c.ages.heap = make([]uint32, 0, count), make([]uint32, 0, count)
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
	if r.Aging > 0 {
		t.deadline = min(t.deadline, r.Aging)
		t.checkpointed()
	}
	t.set(timerInherited)
	t.at[slotAge] = min(t.deadline/2, t.ttl()/inheritedPart, inheritedSilence, t.checkpointInterval())
	c.schedule(pos)
}

// Advance is a firing: it moves the clock up to now, by two ticks at most. A
// firing that comes later than that opens a grace of a few ticks.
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

// Grant sets the clock for a new lease with a TTL of ttl seconds.
func (c *Clock) Grant(now time.Duration, id, ttl int64) {
	pos, _ := c.add(id, ttl)
	c.renew(now, pos)
}

// Renew gives lease id its full TTL from now, unless its end is under way. The
// answer to a client must wait for what the Renewal says.
func (c *Clock) Renew(now time.Duration, id int64) Renewal {
	pos, t := c.find(id)
	switch {
	case t == nil:
		return Renewal{Status: Unknown}
	case t.is(timerEnding):
		return Renewal{Status: Ending}
	}
	c.renew(now, pos)
	if t.is(timerAged) {
		return Renewal{Status: Aged, Mark: t.mark()}
	}
	return Renewal{Status: Live}
}

// Fresh says that "fresh" was applied for lease id. mark is what Renew returned
// before it was proposed: a remainder that was handed out since then stands
// behind it, and the lease stays aged.
func (c *Clock) Fresh(id int64, mark uint32) {
	if t := c.timers.get(id); t != nil && t.mark() == mark {
		t.unset(timerAged)
	}
}

// Remove takes leases off the clock: they are gone. Unknown ids are ignored.
func (c *Clock) Remove(ids ...int64) {
	for _, id := range ids {
		pos, t := c.find(id)
		if t == nil {
			continue
		}
		c.ends.remove(t)
		c.ages.remove(t)
		c.timers.remove(id)
		if int(pos) < c.timers.len() {
			c.ends.moved(pos)
			c.ages.moved(pos)
		}
	}
}

// Due returns up to limit leases whose time has passed, longest overdue first,
// and marks their end as under way. The caller proposes it and then calls either
// Remove or Withdraw. During a grace nothing is due.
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
		c.ages.remove(t)
		due = append(due, id)
	}
	return due
}

// CountDue returns how many leases Due would return now, limit at the most, or more.
func (c *Clock) CountDue(limit int) int {
	if c.time < c.quiet {
		return 0
	}
	return c.ends.countUpTo(c.time, limit)
}

// MayBeDue reports whether Due may return something now. False is certain.
func (c *Clock) MayBeDue() bool { return c.time >= c.quiet && c.ends.reached(c.time) }

// MayBeAging reports whether AgingDue may return something now. False is
// certain.
func (c *Clock) MayBeAging() bool { return c.time >= c.quiet && c.ages.reached(c.time) }

// Withdraw says that the end of lease id never applies. The lease is live again
// and at once due, unless it is renewed first.
func (c *Clock) Withdraw(id int64) {
	pos, t := c.find(id)
	if t == nil || !t.is(timerEnding) {
		return
	}
	t.unset(timerEnding)
	c.schedule(pos)
	// It goes after the leases that are due by now, so that those which cannot end do not starve them.
	c.ends.refile(t, max(t.deadline, c.time))
}

// End says that the end of lease id is decided: it is never due any more.
func (c *Clock) End(id int64) {
	t := c.timers.get(id)
	if t == nil {
		return
	}
	t.set(timerEnding)
	c.ends.remove(t)
	c.ages.remove(t)
}

// Ending reports whether the end of lease id is under way.
func (c *Clock) Ending(id int64) bool {
	t := c.timers.get(id)
	return t != nil && t.is(timerEnding)
}

// AgingDue returns up to limit leases that should be logged as aging: silent for
// half their TTL, and again each time what remains has halved, down to five ticks;
// those that have been silent since the term began earlier, as inheritedPart says. From here on they count as aged, for the caller proposes the remainders.
// During a grace there are none.
func (c *Clock) AgingDue(limit int) []Aging {
	if c.time < c.quiet {
		return nil
	}
	var aging []Aging
	for len(aging) < limit {
		id, t := c.ages.front(c.time)
		if t == nil {
			break
		}
		if at := t.nextCheckpoint(); at > t.at[slotAge] {
			c.ages.refile(t, at)
			continue
		}
		remaining := t.deadline - c.time
		if remaining < minAgingTicks*c.tick {
			c.ages.remove(t)
			continue
		}
		next := max(remaining/2, remaining-t.checkpointInterval())
		if t.is(timerInherited) {
			next = max(next, remaining-c.time/2)
		}
		t.checkpointed()
		c.ages.refile(t, t.deadline-next)
		aging = append(aging, Aging{ID: id, Remaining: remaining})
	}
	return aging
}

// Remaining returns how long lease id still has, at least 0, and whether it is
// there.
func (c *Clock) Remaining(now time.Duration, id int64) (time.Duration, bool) {
	t := c.timers.get(id)
	if t == nil {
		return 0, false
	}
	return max(0, t.deadline-c.at(now)), true
}

// Overdue returns how long before the last firing the deadline of lease id passed, or 0.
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
	c.ages.schedule(pos, t.nextCheckpoint())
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

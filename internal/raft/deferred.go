package raft

import (
	"slices"
	"time"
)

// Each entry has a fixed cost in log writes, messages and apply, however many commands it holds. So a command that is
// not urgent can be deferred: it stays queued and piggybacks on the next urgent command's entry, or is proposed alone
// at its deadline.

// Patience says whether a command may be deferred to share an entry with a later one.
type Patience uint8

const (
	// NoPatience proposes the command at once.
	NoPatience Patience = iota
	// BehindOthers defers a command that matters only after a later one, such as joining a lock queue behind the holder.
	// The later command often follows the result of an in-flight batch, so the delay is a few batch latencies.
	BehindOthers
	// Unawaited is for a command that no client waits for. It is deferred for a few batch latencies, or until Hurry is called.
	// The replica backs off from deferring whenever such a command is hurried or ends up in an entry without other commands.
	Unawaited
)

const (
	// A command is deferred for deferBatches times the batch latency, up to maxDeferDelay. The delay of a BehindOthers
	// command is at least minBehindOthers.
	deferBatches    = 4
	maxDeferDelay   = 10 * time.Millisecond
	minBehindOthers = 2 * time.Millisecond
	// maxMisses caps the backoff: after a deferral that saved no entry, at most 2^maxMisses Unawaited commands skip deferral.
	maxMisses = 6
)

// deferBackoff suspends the deferral of Unawaited commands while it saves no entries. It is protected by the replica's mu.
type deferBackoff struct {
	// misses counts consecutive deferrals that saved no entry. skip is how many upcoming commands are proposed without deferral.
	misses, skip int
}

// deferred reports whether the call waits to share an entry with a later one.
func (c *call) deferred() bool { return !c.deferredUntil.IsZero() }

// unawaited reports whether the call is a deferred Unawaited command.
func (c *call) unawaited() bool { return c.deferred() && c.Patience == Unawaited }

// deferLocked sets the call's deadline if it is to be deferred. r.mu must be held.
func (r *Replica) deferLocked(c *call) {
	u := &r.deferBackoff
	delay := min(deferBatches*r.batchLatency, maxDeferDelay)
	switch {
	case c.Patience == BehindOthers:
		c.deferredUntil = time.Now().Add(max(delay, minBehindOthers))
	case c.Patience != Unawaited, r.batchLatency == 0:
	case u.skip > 0:
		u.skip--
	default:
		c.deferredUntil = time.Now().Add(delay)
	}
}

// advancesDeadline reports whether the call just appended may make the queue due earlier, so the proposer must be woken.
func advancesDeadline(queue []*call) bool {
	if len(queue) < 2 {
		return true
	}
	last, before := queue[len(queue)-1], queue[len(queue)-2]
	return before.deferred() && last.deferredUntil.Before(before.deferredUntil)
}

// dueIn returns the time until a queue must be proposed: 0 for now, and a negative value if it is empty.
func dueIn(queue []*call, now time.Time) time.Duration {
	if len(queue) == 0 {
		return -1
	}
	first := queue[0].deferredUntil
	for _, c := range queue {
		if !c.deferred() {
			return 0
		}
		if c.deferredUntil.Before(first) {
			first = c.deferredUntil
		}
	}
	return max(0, first.Sub(now))
}

// deferTimerLocked starts a timer for the next deadline of a queued call. Queues that are already due do not count.
// The channel is nil if there is no deadline to wait for. r.mu must be held.
func (r *Replica) deferTimerLocked(now time.Time) (over <-chan time.Time, stop func() bool) {
	next := dueIn(r.queue, now)
	if in := r.revisionsDueInLocked(now); next <= 0 || in > 0 && in < next {
		next = in
	}
	if next <= 0 {
		return nil, func() bool { return false }
	}
	t := time.NewTimer(next)
	return t.C, t.Stop
}

// Hurry proposes the deferred Unawaited commands at once, and keeps at least the next one from being deferred.
func (r *Replica) Hurry() {
	r.mu.Lock()
	defer r.mu.Unlock()
	waited := false
	for _, c := range r.queue {
		if c.unawaited() {
			c.deferredUntil, waited = time.Time{}, true
		}
	}
	if !waited {
		r.deferBackoff.skip = max(r.deferBackoff.skip, 1)
		return
	}
	r.deferBackoff.miss()
	r.proposeLocked()
}

// miss records a deferral that saved no entry, and doubles the backoff.
func (u *deferBackoff) miss() {
	u.misses = min(u.misses+1, maxMisses)
	u.skip = 1 << u.misses
}

// recordPiggybackLocked records whether deferral paid off for a batch. It resets the backoff if deferred Unawaited
// commands share the batch with other commands, and raises it if they are alone. r.mu must be held.
func (r *Replica) recordPiggybackLocked(batch []*call) {
	waited := func(c *call) bool { return c.unawaited() }
	switch {
	case !slices.ContainsFunc(batch, waited):
	case slices.ContainsFunc(batch, func(c *call) bool { return !waited(c) }):
		r.deferBackoff.misses = 0
	default:
		r.deferBackoff.miss()
	}
}

package raft

import (
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// A host's shards propose in turns, so that their commands share entries, fsyncs and oracle requests. This file decides
// when a turn starts, which affects only performance. See docs/design/replication.md#turns.

// maxTurnGap is the longest time from the start of a turn until the next may start.
const maxTurnGap = 3 * time.Millisecond

// turns schedules the turns of a host. All its counts are of the commands that call.counted selects.
type turns struct {
	// run starts a turn for the replicas. No lock is held.
	run func(*turn, []*Replica)

	// mu protects the fields below and those of each turn. It is taken after a replica's mu.
	mu sync.Mutex
	// waiting has the replicas that have joined the next turn, and queued counts their commands.
	waiting []*Replica
	queued  int
	// last is the latest turn that had counted commands.
	last *turn
	// peak is the highest number of concurrent commands since that turn started. peaks has its values for recent turns.
	peak  int
	peaks [5]int
	// expected is the median of peaks, which a rare burst does not move.
	expected int
	// timer starts the next turn at its deadline. It is nil unless that turn is waiting.
	timer *time.Timer
}

// turn is one round of proposals.
type turn struct {
	of      *turns
	started time.Time
	// shards and commands are the turn's size. They do not change.
	shards, commands int
	// pending counts the commands that are in flight.
	pending int
}

// turnPart is one shard's part of a turn. The zero value is a part that has ended.
type turnPart struct {
	turn    *turn
	pending int
}

// join adds a replica with some commands to the next turn. If that is due, the caller must call start without a lock.
func (t *turns) join(r *Replica, commands int) (start func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiting = append(t.waiting, r)
	t.queued += commands
	return t.nextLocked()
}

// add counts a further command of a replica that has joined. It does nothing if the replica's turn has just started.
func (t *turns) add(r *Replica) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.Contains(t.waiting, r) {
		t.queued++
		t.advanceLocked()
	}
}

// advanceLocked starts the next turn in the background if it is due.
func (t *turns) advanceLocked() {
	if start := t.nextLocked(); start != nil {
		go start()
	}
}

// nextLocked returns a function that starts the next turn if that is due. Otherwise it sets the timer and returns nil.
func (t *turns) nextLocked() (start func()) {
	if len(t.waiting) == 0 {
		return nil
	}
	t.peak = max(t.peak, t.queued+t.last.pending)
	now := time.Now()
	if left := maxTurnGap - now.Sub(t.last.started); left > 0 && t.gainsByWaitingLocked() {
		if t.timer == nil {
			t.timer = time.AfterFunc(left, t.expired)
			timing.WakeAfter(left)
		}
		return nil
	}
	if t.timer != nil {
		t.timer.Stop()
	}
	next := &turn{of: t, started: now, shards: len(t.waiting), commands: t.queued}
	if next.commands > 0 {
		t.last = next
		t.recordPeakLocked()
	}
	replicas := t.waiting
	t.waiting, t.queued, t.timer = nil, 0, nil
	return func() { t.run(next, replicas) }
}

// gainsByWaitingLocked reports whether more commands are likely to join the next turn, and its entries are still small. It is
// false for a lone client, whose previous turn had one command that is no longer in flight.
func (t *turns) gainsByWaitingLocked() bool {
	concurrent := t.last.commands > 1 || t.last.pending > 0
	return concurrent && t.queued < min(t.expected, manyCommands*len(t.waiting))
}

func (t *turns) recordPeakLocked() {
	copy(t.peaks[1:], t.peaks[:])
	t.peaks[0], t.peak = t.peak, 0
	sorted := t.peaks
	slices.Sort(sorted[:])
	t.expected = sorted[len(sorted)/2]
}

func (t *turns) expired() {
	t.mu.Lock()
	start := t.nextLocked()
	t.mu.Unlock()
	if start != nil {
		start()
	}
}

// part records a shard's commands as in flight.
func (n *turn) part(commands int) turnPart {
	n.of.mu.Lock()
	defer n.of.mu.Unlock()
	n.pending += commands
	return turnPart{n, commands}
}

// end records that the part's commands have committed or failed. It is idempotent.
func (p *turnPart) end() {
	if n := p.turn; p.pending > 0 {
		n.of.mu.Lock()
		n.pending -= p.pending
		n.of.advanceLocked()
		n.of.mu.Unlock()
	}
	*p = turnPart{}
}

// shards returns the number of shards in the part's turn, or 0 if the part has ended.
func (p *turnPart) shards() int {
	if p.turn == nil {
		return 0
	}
	return p.turn.shards
}

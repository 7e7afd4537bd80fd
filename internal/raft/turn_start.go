package raft

import (
	"context"
	"slices"
	"time"
)

// counted reports whether the call stands for a waiting client. A transaction's announcing commands do not, because a
// lone client sends several at once.
func (c *call) counted() bool { return c.Priority != Internal && !c.Announces && !c.deferred() }

func countedIn(calls []*call) (n int) {
	for _, c := range calls {
		if c.counted() {
			n++
		}
	}
	return n
}

// plainWantsTurnLocked reports whether calls that need no revision are due and have had no turn. r.mu must be held.
func (r *Replica) plainWantsTurnLocked(now time.Time) bool {
	return r.serving != 0 && !r.paused && r.plainTurn.turn == nil && (dueIn(r.queue, now) == 0 || r.announcesLocked(now))
}

// wantsTurnLocked reports whether the replica should join the next turn. A stalled shard stays out, because its pipeline
// is full. r.mu must be held.
func (r *Replica) wantsTurnLocked(now time.Time) bool {
	return !r.awaitingTurn && (r.needsRevisionsLocked(now) || r.plainWantsTurnLocked(now))
}

// joinTurnLocked joins the next turn, with the calls that it could take now. See turns.join. r.mu must be held.
func (r *Replica) joinTurnLocked(now time.Time) (start func()) {
	commands := 0
	if r.plainWantsTurnLocked(now) {
		commands += countedIn(r.queue)
	}
	if r.needsRevisionsLocked(now) {
		commands += countedIn(r.needRevisions)
	}
	r.awaitingTurn = true
	return r.host.turns.join(r, commands)
}

// addToTurnLocked counts a call that was just queued, if the replica has joined a turn that can take it. r.mu must be held.
func (r *Replica) addToTurnLocked(c *call) {
	if !r.awaitingTurn || !c.counted() {
		return
	}
	if now := r.now(); c.Revisions == 0 && r.plainWantsTurnLocked(now) || c.Revisions > 0 && r.needsRevisionsLocked(now) {
		r.host.turns.add(r)
	}
}

// startTurn lets the replicas propose their queued calls, and sends one oracle request for those that need revisions.
func startTurn(t *turn, replicas []*Replica) {
	var attempts []oracleAttempt
	for _, r := range replicas {
		if a, ok := r.takeTurn(t); ok {
			attempts = append(attempts, a)
		}
	}
	for shared := range slices.Chunk(attempts, MaxPortions) {
		for _, a := range shared {
			// A replica that is closed has dropped its request, and cannot run the others'.
			if a.replica.Go(func(ctx context.Context) { a.replica.askOracle(ctx, shared) }) == nil {
				break
			}
		}
	}
}

// takeTurn gives the replica its part of a turn. If it needs revisions, the caller must make the returned attempt.
func (r *Replica) takeTurn(t *turn) (_ oracleAttempt, needsRevisions bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.wake()
	r.awaitingTurn = false
	now := r.now()
	if r.plainWantsTurnLocked(now) {
		r.plainTurn = t.part(countedIn(r.queue))
	}
	if !r.needsRevisionsLocked(now) {
		return oracleAttempt{}, false
	}
	a := r.newOracleRequestLocked(now)
	a.turn = t.part(countedIn(a.calls))
	return r.beginAttemptLocked(a), true
}

package client

import "time"

// watchDelay is how long a grant lasts before its key is watched. A shorter hold costs the servers no
// watch. The watch starts at the grant's revision, so it misses nothing.
const watchDelay = 10 * time.Millisecond

// unwatched lists the grants of a session whose watches have yet to start, oldest first.
type unwatched struct {
	first, last *Grant
	// timer calls startWatches. It is nil before the first grant.
	//
	// Invariant: unless the list is empty, startWatches runs when first is due, or earlier.
	timer *time.Timer
}

// pendingWatch links a grant into unwatched. It is zero while the grant is not listed.
type pendingWatch struct {
	prev, next *Grant
	due        time.Time
}

// scheduleWatchLocked has a new grant watched after watchDelay.
func (s *Session) scheduleWatchLocked(g *Grant) {
	u := &s.unwatched
	g.pending = pendingWatch{prev: u.last, due: time.Now().Add(watchDelay)}
	if u.last != nil {
		u.last.pending.next, u.last = g, g
		return
	}
	u.first, u.last = g, g
	if u.timer == nil {
		u.timer = time.AfterFunc(watchDelay, s.startWatches)
	} else {
		u.timer.Reset(watchDelay)
	}
}

// unscheduleWatch drops a grant's watch unless that has started. It is idempotent.
func (s *Session) unscheduleWatch(g *Grant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !g.pending.due.IsZero() {
		s.unwatched.remove(g)
	}
}

// startWatches starts the watches that are due.
func (s *Session) startWatches() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for u, now := &s.unwatched, time.Now(); u.first != nil; {
		g := u.first
		if early := g.pending.due.Sub(now); early > 0 {
			u.timer.Reset(early)
			return
		}
		u.remove(g)
		if !s.closed {
			s.running.Go(g.watch)
		}
	}
}

func (u *unwatched) remove(g *Grant) {
	prev, next := g.pending.prev, g.pending.next
	if prev == nil {
		u.first = next
	} else {
		prev.pending.next = next
	}
	if next == nil {
		u.last = prev
	} else {
		next.pending.prev = prev
	}
	g.pending = pendingWatch{}
	if u.first == nil {
		u.timer.Stop()
	}
}

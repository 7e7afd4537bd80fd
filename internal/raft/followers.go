package raft

import (
	"context"
	"time"
)

// Follows reports whether another replica of the shard, which this one leads, has responded over
// Raft within half an election timeout, and how far it has acknowledged the log. match is 0 until
// the replica has acknowledged an entry of the current term. The result is only a hint.
func (r *Replica) Follows(replicaID uint64) (match uint64, ok bool) {
	r.mu.Lock()
	term, from := r.serving, r.servingFrom
	r.mu.Unlock()
	if term == 0 {
		return 0, false
	}
	f, ok := r.host.transport.Follower(r.shardID, r.raftIDOf(replicaID), term)
	if f.Match >= from {
		match = f.Match
	}
	return match, ok && time.Since(f.At) <= r.host.followerGap()
}

// AppliedInTerm waits briefly for this replica to apply an entry of the latest leader's term, and returns the applied index,
// or 0 on timeout. The term check shows that the replica follows that leader: an index alone could come from a diverged log.
func (r *Replica) AppliedInTerm(ctx context.Context) uint64 {
	ctx, cancel := context.WithTimeout(ctx, r.host.electionTimeout()/2)
	defer cancel()
	if r.until(ctx, func() bool { return r.applied.term >= r.led }) != nil {
		return 0
	}
	return r.Applied()
}

// maxLag is how many entries a replica may lag and still count as caught up.
const maxLag = 500

// CaughtUp reports whether a follower's index (acknowledged or applied) is within maxLag of the leader's applied index, mine.
// A follower at index 0 is never caught up, even on a short log: it may be waiting for a snapshot that never arrives.
func CaughtUp(index, mine uint64) bool { return index > 0 && index+maxLag >= mine }

// Followed is the part of a leader's Replica that Live uses.
type Followed interface {
	Applied() uint64
	Follows(replicaID uint64) (match uint64, ok bool)
}

// Live reports whether a follower of leader r has caught up, according to both its Raft acknowledgements and its
// applied index, which ask fetches from its node.
func Live(ctx context.Context, r Followed, replicaID uint64, ask func(context.Context) (index uint64, err error)) bool {
	mine := r.Applied()
	if match, ok := r.Follows(replicaID); !ok || !CaughtUp(match, mine) {
		return false
	}
	index, err := ask(ctx)
	return err == nil && CaughtUp(index, mine)
}

// steadyElections is for how many election timeouts a follower must respond continuously to count as steady.
const steadyElections = 10

// Steady reports whether a follower has responded continuously for steadyElections election timeouts. A replica with a
// flapping link would make a poor leader, even if it responds now.
func (r *Replica) Steady(replicaID uint64) bool {
	if _, ok := r.Follows(replicaID); !ok {
		return false
	}
	f, ok := r.host.transport.Follower(r.shardID, replicaID, r.Serving())
	return ok && time.Since(f.Since) >= steadyElections*r.host.electionTimeout()
}

// electionTimeout returns the lower bound of Raft's randomized election timeout.
func (h *Host) electionTimeout() time.Duration {
	return h.cfg.Tick * time.Duration(h.cfg.ElectionTicks)
}

// followerGap returns how long a follower may be silent and still count as responsive.
func (h *Host) followerGap() time.Duration { return h.electionTimeout() / 2 }

// AnswerTimeout is the longest that a healthy node takes to respond to a request. Raft tolerates a round trip of up to
// one election timeout; the rest is processing time.
func (r *Replica) AnswerTimeout() time.Duration { return r.host.electionTimeout() * 5 / 4 }

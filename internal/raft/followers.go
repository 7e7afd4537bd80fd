package raft

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// followers tracks the Raft responses that a host's leaders receive. A node that responds to RPCs may still be
// unreachable for Raft, whose messages can use other connections.
type followers struct {
	// gap is how long a follower may be silent and still count as responsive.
	gap time.Duration

	mu sync.Mutex
	// heard is protected by mu.
	heard map[member]follower
}

// follower is a follower's progress as of its last response.
type follower struct {
	term uint64
	at   time.Time
	// match is the highest index that it has acknowledged in the term.
	match uint64
	// since is when it resumed responding after its last silence of more than followers.gap.
	since time.Time
	// rejections counts the Replicate messages that it has rejected, in all terms.
	rejections uint64
	// raftID is the Raft ID under which it responded (generation.go).
	raftID uint64
}

// note records the followers' responses in a batch of incoming messages.
func (f *followers) note(b *raftpb.MessageBatch) {
	for i := range b.Requests {
		m := &b.Requests[i]
		if m.Type != raftpb.HeartbeatResp && m.Type != raftpb.ReplicateResp {
			continue
		}
		match := m.LogIndex
		if m.Type == raftpb.HeartbeatResp || m.Reject {
			match = 0
		}
		f.mu.Lock()
		if f.heard == nil {
			f.heard = make(map[member]follower)
		}
		id := member{m.ShardID, replicaOf(m.From)}
		last := f.heard[id]
		if m.Term >= last.term && m.From >= last.raftID {
			if m.Term == last.term {
				match = max(match, last.match)
			}
			now, since := time.Now(), last.since
			if now.Sub(last.at) > f.gap {
				since = now
			}
			if m.Reject {
				last.rejections++
			}
			f.heard[id] = follower{m.Term, now, match, since, last.rejections, m.From}
		}
		f.mu.Unlock()
	}
}

// of returns a follower's progress. The bool is false if the progress is missing, or is from another term or an earlier Raft ID.
func (f *followers) of(shardID, raftID, term uint64) (follower, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	h, ok := f.heard[member{shardID, replicaOf(raftID)}]
	return h, ok && h.term == term && h.raftID/generation >= raftID/generation
}

// Log compaction stops waiting for a follower after keptGaps*followers.gap of silence, which is five election timeouts. The limit
// is long because a snapshot transfer can delay the follower's responses, and compacting then would force a second snapshot.
const keptGaps = 10

// slowest returns the lowest index acknowledged by the replicas of a shard that respond in a term.
func (f *followers) slowest(shardID, term uint64) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	match := uint64(math.MaxUint64)
	for m, h := range f.heard {
		if m.shardID == shardID && h.term == term && time.Since(h.at) <= keptGaps*f.gap {
			match = min(match, h.match)
		}
	}
	return match
}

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
	f, ok := r.host.inbox.followers.of(r.shardID, r.raftIDOf(replicaID), term)
	if f.match >= from {
		match = f.match
	}
	return match, ok && time.Since(f.at) <= r.host.inbox.followers.gap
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
	f, ok := r.host.inbox.followers.of(r.shardID, replicaID, r.Serving())
	return ok && time.Since(f.since) >= steadyElections*r.host.electionTimeout()
}

// electionTimeout returns the lower bound of Raft's randomized election timeout.
func (h *Host) electionTimeout() time.Duration {
	return h.cfg.Tick * time.Duration(h.cfg.ElectionTicks)
}

// AnswerTimeout is the longest that a healthy node takes to respond to a request. Raft tolerates a round trip of up to
// one election timeout; the rest is processing time.
func (r *Replica) AnswerTimeout() time.Duration { return r.host.electionTimeout() * 5 / 4 }

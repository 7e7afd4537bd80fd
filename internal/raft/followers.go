package raft

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// followers is what the leaders on a host hear of their followers over Raft itself. A node
// whose calls pass may be out of Raft's reach, where other links carry its messages.
type followers struct {
	// gap is how long a follower may be silent and count as one that answers.
	gap time.Duration

	mu sync.Mutex
	// heard is protected by mu.
	heard map[member]follower
}

// follower is the last that was heard of one.
type follower struct {
	term uint64
	at   time.Time
	// match is the highest index that it has acknowledged in the term.
	match uint64
	// since is when it began to answer without a gap.
	since time.Time
	// rejections counts the Replicate messages that it has rejected, in all terms.
	rejections uint64
	// raftID is that of the generation that has responded.
	raftID uint64
}

// note takes note of the answers of followers in a batch of messages.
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

// of returns what was heard in a term from a Raft ID or a later generation.
func (f *followers) of(shardID, raftID, term uint64) (follower, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	h, ok := f.heard[member{shardID, replicaOf(raftID)}]
	return h, ok && h.term == term && h.raftID/generation >= raftID/generation
}

// keptGaps is how many gaps a follower may be silent before the log is compacted without regard to it: five election
// timeouts. A snapshot that saturates a link delays the follower's responses, and a compaction would then require another.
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
// the replica has acknowledged an entry of the current term. The result is a hint, not a proof.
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

// AppliedInTerm returns the applied index if the state includes an entry of the latest leader's
// term, for which it waits briefly, and otherwise 0. An index alone does not show that a replica
// follows the leader: its log may have diverged.
func (r *Replica) AppliedInTerm(ctx context.Context) uint64 {
	ctx, cancel := context.WithTimeout(ctx, r.host.electionTimeout()/2)
	defer cancel()
	if r.until(ctx, func() bool { return r.applied.term >= r.led }) != nil {
		return 0
	}
	return r.Applied()
}

// maxLag is how many entries a replica may be behind to count as one that has caught up.
const maxLag = 500

// CaughtUp reports whether a replica that has acknowledged or applied the log up to an index, 0 for nothing, follows one that
// has applied mine without delay. One that has nothing yet does not, however short the log is: it may wait for a
// snapshot that nobody sends.
func CaughtUp(index, mine uint64) bool { return index > 0 && index+maxLag >= mine }

// Followed is what Live needs of a replica that leads.
type Followed interface {
	Applied() uint64
	Follows(replicaID uint64) (match uint64, ok bool)
}

// Live reports whether another replica of the shard of one that leads has caught up, over Raft's own links and by what its node
// says when it is asked what the replica has applied.
func Live(ctx context.Context, r Followed, replicaID uint64, ask func(context.Context) (index uint64, err error)) bool {
	mine := r.Applied()
	if match, ok := r.Follows(replicaID); !ok || !CaughtUp(match, mine) {
		return false
	}
	index, err := ask(ctx)
	return err == nil && CaughtUp(index, mine)
}

// steadyElections is how many election timeouts a replica must have answered without a gap
// to count as steady.
const steadyElections = 10

// Steady reports whether a replica that follows has done so without a gap for a while. One
// whose links come and go is no better a leader for answering now.
func (r *Replica) Steady(replicaID uint64) bool {
	if _, ok := r.Follows(replicaID); !ok {
		return false
	}
	f, ok := r.host.inbox.followers.of(r.shardID, replicaID, r.Serving())
	return ok && time.Since(f.since) >= steadyElections*r.host.electionTimeout()
}

// electionTimeout is Raft's shortest timeout of an election.
func (h *Host) electionTimeout() time.Duration {
	return h.cfg.Tick * time.Duration(h.cfg.ElectionTicks)
}

// AnswerTimeout is how long a node that works takes to answer a question at the most. A message and
// its answer take up to an election timeout where Raft still works; the rest is for the node.
func (r *Replica) AnswerTimeout() time.Duration { return r.host.electionTimeout() * 5 / 4 }

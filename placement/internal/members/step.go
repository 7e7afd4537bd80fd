package members

import (
	"maps"
	"slices"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// want is what the record asks of one replica of a shard.
type want struct {
	// host is the NodeHostID of its host.
	host string
	// votes says that it is to be a voter, leaving that it is to go.
	votes, leaving bool
	// standby says that it must give up its vote, if it has one.
	standby bool
	// held says that it must not be promoted or removed yet. The steps of other replicas go ahead.
	held bool
}

// verb is what a step does.
type verb uint8

const (
	nothing verb = iota
	add
	promote
	remove
	demote
)

func (v verb) String() string { return [...]string{"nothing", "add", "promote", "remove", "demote"}[v] }

// step is one change of a shard's members.
type step struct {
	do      verb
	replica uint64
}

// plan is the input from which a shard's leader computes the next step.
type plan struct {
	// wanted are the replicas of the record by id.
	wanted map[uint64]want
	// have are the shard's members.
	have raft.Members
	// self is the leader's replica. It is never removed: it transfers the leadership first.
	self uint64
	// capped says that the shard has a cap on its voters.
	capped bool
	// live reports whether a replica follows without delay, and so counts for a majority.
	live func(replica uint64) bool
}

// next returns the next step. done says that no step will be needed until the record changes. With neither a step nor
// done, the plan is waiting for something.
func (p plan) next() (s step, done bool) {
	ids := slices.Sorted(maps.Keys(p.wanted))
	for _, id := range ids {
		// Its node learns nothing until this step, not even that it is leaving.
		if w := p.wanted[id]; p.have.Demoted[id] && (!w.leaving || w.held) {
			return step{add, id}, false
		}
	}
	s, done = p.nextChange()
	if s.do != nothing {
		return s, false
	}
	for _, id := range ids {
		if _, votes := p.have.Voters[id]; votes && p.wanted[id].standby && !p.wanted[id].leaving {
			done = false
			if p.mayDemote(id) {
				return step{demote, id}, false
			}
		}
	}
	return step{}, done
}

// mayDemote reports whether the group can spare a vote. It spares a live one only if all chosen voters vote and are
// live, and after the dead ones have gone.
func (p plan) mayDemote(id uint64) bool {
	surplus, healthy := 0, true
	for other, w := range p.wanted {
		switch _, votes := p.have.Voters[other]; {
		case w.leaving:
		case votes:
			healthy = healthy && p.votes(other)
			if w.standby {
				surplus++
			}
		case w.votes:
			surplus, healthy = surplus-1, false
		}
	}
	return id != p.self && surplus > 0 && p.keepsMajority(id) && (healthy || !p.votes(id))
}

// awaitsSuccessor reports whether a live voter should stay until a standby, which can be promoted now, has replaced it.
func (p plan) awaitsSuccessor(id uint64) bool {
	for other := range p.have.NonVoting {
		if w := p.wanted[other]; p.capped && w.votes && !w.leaving && p.live(other) {
			return p.live(id)
		}
	}
	return false
}

// nextChange is next without demotions.
func (p plan) nextChange() (s step, done bool) {
	done = true
	for _, id := range slices.Sorted(maps.Keys(p.wanted)) {
		w := p.wanted[id]
		_, votes := p.have.Voters[id]
		_, follows := p.have.NonVoting[id]
		_, removed := p.have.Removed[id]
		switch {
		case w.leaving && !removed:
			// One that was never added goes, too: a leader that does not know yet that it is leaving could add it later.
			done = false
			if id != p.self && !w.held && (!votes || p.keepsMajority(id) && !p.awaitsSuccessor(id)) {
				return step{remove, id}, false
			}
		case removed || votes:
		case !follows:
			return step{add, id}, false
		case w.votes:
			done = false
			if !w.held && p.live(id) && p.gainsMajority() {
				return step{promote, id}, false
			}
		}
	}
	return step{}, done
}

// keepsMajority reports whether a majority of the remaining voters is live after one is removed. Leaving voters count as
// dead.
func (p plan) keepsMajority(gone uint64) bool {
	live, all := 0, 0
	for id := range p.have.Voters {
		if id == gone {
			continue
		}
		all++
		if !p.wanted[id].leaving && p.votes(id) {
			live++
		}
	}
	return live > all/2
}

// gainsMajority reports whether a majority is live after one more live voter is added. Leaving voters count, because they
// vote until their removal, which follows this step. Otherwise no replica could ever be promoted if all voters are
// leaving.
func (p plan) gainsMajority() bool {
	live := 1
	for id := range p.have.Voters {
		if p.votes(id) {
			live++
		}
	}
	return live > (len(p.have.Voters)+1)/2
}

// votes reports whether a voter is available to vote.
func (p plan) votes(id uint64) bool { return id == p.self || p.live(id) }

package leadership

import (
	"maps"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/probation"
	"github.com/latchkey-db/latchkey/system"
)

// unfitElections is for how many election timeouts a node must lack an epoch to count as unfit.
const unfitElections = 3

// declineTerms apply to a node that did not take over a shard, because each attempt pauses the shard.
var declineTerms = probation.Terms{First: 5 * time.Second, Max: time.Minute}

// trustTerms say how long a node must be fit before it attracts leaders under a preference.
func trustTerms(election time.Duration) probation.Terms {
	return probation.Terms{Initial: 2 * election, First: 10 * election, Max: 640 * election, Forgive: 1800 * election}
}

// history is this node's memory of a member's health. Followers keep it too, so that a new leader knows the
// history of the node that it has replaced.
type history struct {
	// epoch is the member's last epoch other than 0, and unfitFor the time since it had one.
	epoch           int64
	unfitFor        time.Duration
	trust, declined probation.Probation
}

// observe adds one round in which the member had an epoch, or 0.
func (h *history) observe(epoch int64, election time.Duration) {
	if epoch == 0 {
		h.unfitFor += election / rounds
		if h.unfit(election) {
			h.distrust(election)
		}
		return
	}
	if epoch != h.epoch {
		h.distrust(election)
	}
	h.epoch, h.unfitFor = epoch, 0
	h.trust.Serve(trustTerms(election), election/rounds)
}

// distrust restarts the probation. That grows only if the member could attract leaders, so one outage counts once.
func (h *history) distrust(election time.Duration) {
	if h.trust.Over(trustTerms(election)) {
		h.trust.Fail()
	} else {
		h.trust.Restart()
	}
}

func (h *history) unfit(election time.Duration) bool { return h.unfitFor >= unfitElections*election }

// trusted reports whether the member, which has an epoch now, may attract leaders under a preference.
func (h *history) trusted(epoch int64, election time.Duration) bool {
	return epoch == h.epoch && h.trust.Over(trustTerms(election))
}

func (p *Policy) historyLocked(node uint64) *history {
	if p.histories[node] == nil {
		p.histories[node] = new(history)
	}
	return p.histories[node]
}

// Probation returns how much longer a node must be fit before this node offers it a leadership, and whether it is unfit now.
func (p *Policy) Probation(node uint64) (left time.Duration, unfit bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.historyLocked(node)
	return h.trust.Left(trustTerms(p.c.Election)), h.unfit(p.c.Election)
}

// observe adds one round to all histories.
func (p *Policy) observe() {
	state := p.c.State()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.preference != state.Placement.PreferredLeaders {
		p.preference = state.Placement.PreferredLeaders
		clear(p.histories)
		clear(p.led)
	}
	maps.DeleteFunc(p.histories, func(node uint64, _ *history) bool { return state.Nodes[node].ID == 0 })
	for _, h := range p.histories {
		h.declined.Serve(declineTerms, p.c.Election/rounds)
	}
	if p.preference == "" {
		return
	}
	for _, node := range p.c.Members.Voters() {
		c, _ := p.c.Health(node)
		p.historyLocked(node).observe(c.Epoch, p.c.Election)
	}
	led := make(map[uint64]ledBy)
	for _, r := range p.replicas() {
		led[r.ShardID()] = p.trackLocked(state, r)
	}
	p.led = led
}

// ledBy is a shard's last known leader.
type ledBy struct{ node, term uint64 }

// trackLocked returns a shard's last known leader. A voter that has lost the shard to a less preferred node goes on
// probation even if it reports that it is fit, because it may be unable to hold a leadership.
func (p *Policy) trackLocked(state *system.State, r *raft.Replica) ledBy {
	leader, last := r.Leader(), p.led[r.ShardID()]
	now := ledBy{p.c.Members.NodeOf(r.ShardID(), leader.ReplicaID), leader.Term}
	if now.node == 0 || now == last {
		return last
	}
	voters, was := state.VotersOf(r.ShardID()), state.LeaderRank(last.node)
	// In a term that this node has missed, the shard may have moved to a better voter, which then lost it.
	unsure := now.term > last.term+1 && slices.ContainsFunc(voters, func(node uint64) bool {
		return state.LeaderRank(node) < was && p.historyLocked(node).unfitFor < trustTerms(p.c.Election).First
	})
	if !unsure && was < state.LeaderRank(now.node) && slices.Contains(voters, last.node) {
		p.historyLocked(last.node).distrust(p.c.Election)
	}
	return now
}

// offered records whether a node took over a shard.
func (p *Policy) offered(node uint64, taken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h := p.historyLocked(node); taken {
		h.declined = probation.Probation{}
	} else {
		h.declined.Fail()
	}
}

package raft

import (
	"maps"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/raft/transport"
)

// Poll is a starting node's request for the Standing of a replica. See docs/design/leadership.md#early-elections.
type Poll struct {
	ShardID uint64
	// Nominate, unless 0, asks the replica to campaign. It is the highest term among an idle majority of the voters.
	Nominate uint64
	// Membership is the version of the membership in which they are a majority.
	Membership uint64
}

// Electorate lists a shard's voters.
type Electorate struct {
	// Membership is the version of the applied membership, which can be old while a replica replays its log.
	Membership uint64
	// Voters are in the order of their replica IDs.
	Voters []uint64
}

// Standing is a replica's response to a Poll.
type Standing struct {
	// Idle says that the replica knows neither a leader nor a recent election. The other fields are set only then.
	Idle bool
	// Term is the replica's term. LogTerm and LogIndex identify its last entry.
	Term, LogTerm, LogIndex uint64
}

// lastElection is the latest election that a replica has noticed.
type lastElection struct {
	// term is the highest term that the replica has stored at startup, seen since, or been nominated in.
	term uint64
	// began is when dragonboat last reported a higher term, or zero.
	began time.Time
}

// bootstrapTerm is the term of a new replica, which it reaches without an election.
const bootstrapTerm = 1

// observe records a term that dragonboat has reported.
func (e *lastElection) observe(term uint64) {
	if term > e.term {
		e.term, e.began = term, time.Now()
	}
}

// LeaderlessShards returns the voters' replica IDs for each shard whose replica here knows no leader.
func (h *Host) LeaderlessShards() map[uint64]Electorate {
	shards := make(map[uint64]Electorate)
	if info := h.nh.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}); info != nil {
		for _, s := range info.ShardInfoList {
			if r := h.started(s.ShardID); r != nil && r.Leader().ReplicaID == 0 {
				shards[s.ShardID] = Electorate{Membership: s.ConfigChangeIndex, Voters: slices.Sorted(maps.Keys(byReplica(s.Replicas)))}
			}
		}
	}
	return shards
}

// ServePolls returns the standings, by shard ID, of the polled replicas that run on this host. An idle nominee campaigns.
func (h *Host) ServePolls(polls []Poll) map[uint64]Standing {
	standings := make(map[uint64]Standing)
	for _, p := range polls {
		r := h.started(p.ShardID)
		if r == nil {
			continue
		}
		standing := r.standing()
		if standing.Idle && p.Nominate >= standing.Term {
			r.campaignAfter(p.Nominate, p.Membership)
		}
		standings[p.ShardID] = standing
	}
	return standings
}

func (r *Replica) standing() Standing {
	r.mu.Lock()
	known, election := r.known, r.election
	r.mu.Unlock()
	if known.ReplicaID != 0 || time.Since(election.began) < r.host.electionTimeout() {
		return Standing{}
	}
	last, err := r.lastEntry()
	if err != nil {
		return Standing{}
	}
	return Standing{Idle: true, Term: election.term, LogTerm: last.Term, LogIndex: last.Index}
}

// polledEntry is the last entry of a log that had the given durable end.
type polledEntry struct {
	end  transport.LogEnd
	last Position
}

// lastEntry reads the log only if that has changed, because the polls of a minority continue until a quorum returns.
func (r *Replica) lastEntry() (last Position, err error) {
	end := r.host.durable.End(r.shardID)
	if polled := r.polled.Load(); polled != nil && polled.end == end {
		return polled.last, nil
	}
	last.Term, last.Index, err = r.host.logs.log.LastEntry(r.shardID, r.replicaID)
	if err == nil {
		r.polled.Store(&polledEntry{end: end, last: last})
	}
	return last, err
}

// campaignAfter starts an election for the next term, without a pre-vote. dragonboat ignores the request if the replica
// has reached a later term, or has committed entries to apply.
// It does nothing if the replica has another membership, of which the idle voters may be a minority.
func (r *Replica) campaignAfter(term, membership uint64) {
	version, voters := r.raftVoters()
	if version != membership {
		return
	}
	r.mu.Lock()
	r.election.term = max(r.election.term, term) // adopting the term is no election
	r.mu.Unlock()
	self := r.raftID.Load()
	r.host.transport.Inject(raftpb.Message{Type: raftpb.TimeoutNow, ShardID: r.shardID, To: self, Term: term})
	// A replica whose own timer has expired ignores TimeoutNow, and waits for pre-votes instead.
	for voter := range voters {
		r.host.transport.Inject(raftpb.Message{Type: raftpb.RequestPreVoteResp, ShardID: r.shardID, From: voter, To: self, Term: term})
	}
}

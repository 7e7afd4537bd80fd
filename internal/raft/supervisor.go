package raft

import (
	"log/slog"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/raft/raftid"
)

// A non-voter polls a silent leader after pollAfterTicks, and reports having no leader after forgetAfterTicks. Counting
// ticks instead of clock time lets a paused process keep its leader when it resumes.
const (
	supervisorTicksPerElection = 4
	pollAfterTicks             = supervisorTicksPerElection / 2
	forgetAfterTicks           = 2 * supervisorTicksPerElection
)

// supervisor runs beside a replica that may lack a vote. It detects a silent leader, because dragonboat's non-voting replicas
// have no election timer. It also restarts a demotable replica when messages address it by a later Raft ID.
type supervisor struct {
	r         *Replica
	demotable bool
	// demoted signals that a message has addressed the replica by a higher Raft ID than before. It has capacity 1.
	demoted chan struct{}
	// silent counts the ticks since the leader's last message. forgotten is the leader that was reported as lost for being silent.
	silent    int
	forgotten Leader

	// mu protects the fields below.
	mu sync.Mutex
	// addressed is the replica's highest Raft ID in any message.
	addressed uint64
	// heard is the highest term of a leader's message since the last tick.
	heard uint64
}

// supervisors holds a host's supervisors by shard ID.
type supervisors struct{ byShard sync.Map }

// start runs a supervisor until its replica closes.
func (all *supervisors) start(r *Replica, demotable bool) {
	s := &supervisor{r: r, demotable: demotable, demoted: make(chan struct{}, 1)}
	all.byShard.Store(r.shardID, s)
	r.wg.Go(func() {
		defer all.byShard.CompareAndDelete(r.shardID, s)
		s.run()
	})
}

// note passes incoming messages to the supervisors that they address.
func (all *supervisors) note(messages []raftpb.Message) {
	for i := range messages {
		m := &messages[i]
		found, _ := all.byShard.Load(m.ShardID)
		if s, ok := found.(*supervisor); ok && raftid.Replica(m.To) == s.r.replicaID {
			s.note(m)
		}
	}
}

// note records the leader's activity, and the highest Raft ID by which incoming messages address the replica.
func (s *supervisor) note(m *raftpb.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Type == raftpb.Heartbeat || m.Type == raftpb.Replicate || m.Type == raftpb.ReadIndexResp {
		s.heard = max(s.heard, m.Term)
	}
	if s.demotable && m.To > s.addressed {
		s.addressed = m.To
		select {
		case s.demoted <- struct{}{}:
		default:
		}
	}
}

func (s *supervisor) run() {
	ticker := time.NewTicker(s.r.host.electionTimeout() / supervisorTicksPerElection)
	defer ticker.Stop()
	for {
		select {
		case <-s.r.ctx.Done():
			return
		case <-ticker.C:
			s.watchLeader()
		case <-s.demoted:
		}
		s.mu.Lock()
		addressed := s.addressed
		s.mu.Unlock()
		if addressed <= s.r.raftID.Load() {
			continue
		}
		if err := s.r.restartAs(addressed); err != nil {
			s.r.log.Error("cannot restart a demoted replica", slog.Uint64("shard", s.r.shardID), slog.Any("error", err))
		}
	}
}

func (s *supervisor) watchLeader() {
	r, known := s.r, s.r.Leader()
	s.mu.Lock()
	heard := s.heard >= max(known.Term, 1)
	s.heard = 0
	s.mu.Unlock()
	if heard && s.forgotten.ReplicaID != 0 {
		// Restore the forgotten leader, because dragonboat will not report it again. The report is ignored if a later term is known.
		r.report(s.forgotten)
		s.forgotten = Leader{}
	}
	s.silent++
	if heard || s.votes() {
		s.silent = 0
	}
	if s.silent >= pollAfterTicks {
		// Poll the leader with a ReadIndex. It may be alive: a leader sends non-voters no heartbeats while it has a read pending.
		_, _ = r.nh.ReadIndex(r.shardID, r.host.attemptTimeout())
	}
	if s.silent >= forgetAfterTicks && known.ReplicaID != 0 {
		if known.ReplicaID != r.replicaID {
			s.forgotten = known
		}
		r.report(Leader{Term: known.Term})
	}
}

// votes checks by Raft ID, because a demoted replica's old ID stays a voter until the demotion applies.
func (s *supervisor) votes() bool {
	_, voters := s.r.raftVoters()
	return voters[s.r.raftID.Load()] != ""
}

// report queues a leader report as if it came from dragonboat.
func (r *Replica) report(l Leader) {
	r.host.events.LeaderUpdated(raftio.LeaderInfo{ShardID: r.shardID, ReplicaID: r.replicaID, Term: l.Term, LeaderID: l.ReplicaID})
}

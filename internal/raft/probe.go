package raft

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftpb"
)

// probes confirms leadership without waiting for apply, which dragonboat's ReadIndex cannot do. A probe is a copy
// of a heartbeat with a number in HintHigh. A follower echoes that field, and dragonboat ignores it if Hint is 0.
type probes struct {
	// running counts the open probes of all shards.
	running atomic.Int64

	// mu protects the fields below, and those of each probe.
	mu sync.Mutex
	// last is the number of the newest probe.
	last uint64
	open map[*probe]struct{}
}

// probe collects the replicas that were in its term after it began.
type probe struct {
	shardID, term, number uint64
	echoed                map[uint64]bool
	// changed has capacity 1.
	changed chan struct{}
}

func (s *probes) begin(shardID, term uint64) *probe {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = make(map[*probe]struct{})
	}
	s.last++
	p := &probe{shardID: shardID, term: term, number: s.last, echoed: make(map[uint64]bool), changed: make(chan struct{}, 1)}
	s.open[p] = struct{}{}
	s.running.Add(1)
	return p
}

func (s *probes) end(p *probe) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, p)
	s.running.Add(-1)
}

// added returns outgoing messages with a probe for each heartbeat whose receiver has yet to echo one.
func (s *probes) added(messages []raftpb.Message) []raftpb.Message {
	if s.running.Load() == 0 {
		return messages
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// Dragonboat may still need the rest of the array.
	messages = messages[:len(messages):len(messages)]
	for i := range messages {
		if messages[i].Type != raftpb.Heartbeat {
			continue
		}
		m := messages[i]
		for p := range s.open {
			if p.shardID == m.ShardID && !p.echoed[replicaOf(m.To)] {
				m.Hint, m.HintHigh = 0, s.last
				messages = append(messages, m)
				break
			}
		}
	}
	return messages
}

// note records the echoes among incoming messages.
func (s *probes) note(messages []raftpb.Message) {
	if s.running.Load() == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range messages {
		m := &messages[i]
		if m.Type != raftpb.HeartbeatResp || m.Hint != 0 {
			continue // with a Hint, HintHigh belongs to a ReadIndex
		}
		for p := range s.open {
			if p.shardID == m.ShardID && p.term == m.Term && m.HintHigh >= p.number {
				p.echoed[replicaOf(m.From)] = true
				select {
				case p.changed <- struct{}{}:
				default:
				}
			}
		}
	}
}

// hasQuorum reports whether the leader and the replicas that echoed p are a majority of the voters.
func (s *probes) hasQuorum(p *probe, leader uint64, voters map[uint64]string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	votes := 0
	for id := range voters {
		if id == leader || p.echoed[id] {
			votes++
		}
	}
	return votes > len(voters)/2
}

// CommitBound confirms the leadership as Confirm does, but does not wait for apply. No replica had applied an
// entry after index when the call began. The entry at index may not be committed yet.
func (r *Replica) CommitBound(ctx context.Context) (index uint64, err error) {
	return r.bounds.Get(ctx, struct{}{})
}

// LogBound is CommitBound for a caller that confirms the leadership itself.
func (r *Replica) LogBound() uint64 { return max(r.host.durable.lastIndex(r.shardID), r.Applied()) }

func (r *Replica) commitBoundOnce(context.Context, struct{}) (index uint64, err error) {
	term := r.Serving()
	index = r.LogBound()
	probes := &r.host.inbox.probes
	p := probes.begin(r.shardID, term)
	defer probes.end(p)
	r.Stall("probe")
	// This only triggers heartbeats. After a failure the periodic ones carry the probe.
	_, _ = r.nh.ReadIndex(r.shardID, r.host.attemptTimeout())
	for {
		changed, err := r.checkServing(term)
		if err != nil {
			return 0, err
		}
		if _, voters := r.Voters(); probes.hasQuorum(p, r.replicaID, voters) {
			break
		}
		select {
		case <-p.changed:
		case <-changed:
		}
	}
	if r.Voted().Term != term {
		return 0, ErrNotLeader
	}
	return index, nil
}

package raft

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftpb"
)

// probes confirms leadership without waiting for apply, which dragonboat's ReadIndex cannot do. Followers echo a
// heartbeat's Hint and HintHigh fields, which normally identify a ReadIndex. A probe is a copy of a heartbeat with a
// sequence number in HintHigh and 0 in Hint, so that dragonboat ignores the number.
type probes struct {
	// running counts the open probes of all shards.
	running atomic.Int64

	// mu protects the fields below, and those of each probe.
	mu sync.Mutex
	// last is the number of the newest probe.
	last uint64
	open map[*probe]struct{}
}

// probe is one leadership confirmation. It collects the followers that echo its number, or a later one, in its term.
type probe struct {
	shardID, term, number uint64
	echoed                map[uint64]bool
	// changed signals that a follower has echoed the probe. It has capacity 1.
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

// added appends probes to outgoing messages: one per heartbeat to a follower that has not yet echoed a pending probe.
func (s *probes) added(messages []raftpb.Message) []raftpb.Message {
	if s.running.Load() == 0 {
		return messages
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// Force append to copy: dragonboat may still use the array beyond this slice.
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

// note records which followers have echoed a probe in their heartbeat responses.
func (s *probes) note(messages []raftpb.Message) {
	if s.running.Load() == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range messages {
		m := &messages[i]
		if m.Type != raftpb.HeartbeatResp || m.Hint != 0 {
			continue // not a probe's echo; a nonzero Hint marks the response to a ReadIndex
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

// LogBound returns the higher of the last durable log index and the applied index. Once the caller has confirmed
// leadership, it is equivalent to the result of CommitBound.
func (r *Replica) LogBound() uint64 { return max(r.host.durable.lastIndex(r.shardID), r.Applied()) }

func (r *Replica) commitBoundOnce(context.Context, struct{}) (index uint64, err error) {
	term := r.Serving()
	index = r.LogBound()
	probes := &r.host.inbox.probes
	p := probes.begin(r.shardID, term)
	defer probes.end(p)
	r.Stall("probe")
	// The ReadIndex only makes dragonboat send heartbeats now. If it fails, the periodic ones carry the probe.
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

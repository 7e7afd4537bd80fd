package transport

import (
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/raft/raftid"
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
	open map[*Probe]struct{}
}

// Probe is one leadership confirmation. It collects the followers that echo its number, or a later one, in its term.
type Probe struct {
	all                   *probes
	shardID, term, number uint64
	echoed                map[uint64]bool
	// changed signals that a follower has echoed the probe. It has capacity 1.
	changed chan struct{}
}

// BeginProbe starts a probe, which travels with the shard's next heartbeats. The caller must call End.
func (t *Transport) BeginProbe(shardID, term uint64) *Probe { return t.probes.begin(shardID, term) }

func (s *probes) begin(shardID, term uint64) *Probe {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = make(map[*Probe]struct{})
	}
	s.last++
	p := &Probe{all: s, shardID: shardID, term: term, number: s.last, echoed: make(map[uint64]bool), changed: make(chan struct{}, 1)}
	s.open[p] = struct{}{}
	s.running.Add(1)
	return p
}

// Changed returns a channel that receives a value after a follower has echoed the probe.
func (p *Probe) Changed() <-chan struct{} { return p.changed }

// End stops sending the probe. It must be called only once.
func (p *Probe) End() {
	s := p.all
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
			if p.shardID == m.ShardID && !p.echoed[raftid.Replica(m.To)] {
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
				p.echoed[raftid.Replica(m.From)] = true
				select {
				case p.changed <- struct{}{}:
				default:
				}
			}
		}
	}
}

// HasQuorum reports whether the leader and the replicas that echoed p are a majority of the voters.
func (p *Probe) HasQuorum(leader uint64, voters map[uint64]string) bool {
	p.all.mu.Lock()
	defer p.all.mu.Unlock()
	votes := 0
	for id := range voters {
		if id == leader || p.echoed[id] {
			votes++
		}
	}
	return votes > len(voters)/2
}

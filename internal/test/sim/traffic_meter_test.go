package sim

import (
	"sync"

	raftpb "github.com/lni/dragonboat/v4/raftpb"
)

// meter counts what each node does. A message is a frame of Raft messages, a call or a response, and counts at both
// ends. A nil meter counts nothing.
type meter struct {
	mu    sync.Mutex
	nodes map[uint64]*traffic
	// entries has the Raft entries that were sent, as pairs of a shard and an index.
	entries map[[2]uint64]bool
}

type traffic struct {
	messages, bytes, fsyncs int
	// kinds divides the messages by method, or by the type of a frame's first message.
	kinds map[string]int
}

func (m *meter) at(node uint64, count func(*traffic)) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.nodes == nil {
		m.nodes, m.entries = make(map[uint64]*traffic), make(map[[2]uint64]bool)
	}
	if m.nodes[node] == nil {
		m.nodes[node] = &traffic{kinds: make(map[string]int)}
	}
	count(m.nodes[node])
}

func (m *meter) message(l link, kind string, bytes int) {
	for _, node := range []uint64{l.from, l.to} {
		m.at(node, func(t *traffic) {
			t.messages++
			t.kinds[kind]++
			t.bytes += bytes
		})
	}
}

func (m *meter) frame(l link, system bool, b *raftpb.MessageBatch, bytes int) {
	if m == nil || len(b.Requests) == 0 {
		return
	}
	kind := b.Requests[0].Type.String()
	if system {
		kind = "System" + kind
	}
	m.message(l, kind, bytes)
	m.at(l.from, func(*traffic) {
		for _, r := range b.Requests {
			for _, e := range r.Entries {
				m.entries[[2]uint64{r.ShardID, e.Index}] = true
			}
		}
	})
}

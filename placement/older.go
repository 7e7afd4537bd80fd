package placement

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/router/remote"
	"github.com/latchkey-db/latchkey/router/reports"
)

// Releases 1.0 and 1.1 exchange the disk latency and the epoch in calls, not in reports.

// Disk is remote.Server.Disk.
func (s *service) Disk(compare bool) (latency time.Duration, slow bool) {
	if compare {
		s.disk.Request()
	}
	l := s.disk.Latency()
	return l.Recent, l.Slow
}

// Fitness is remote.Server.Fitness.
func (s *service) Fitness() (epoch int64) { return s.condition().Epoch }

// polledHealth is the part of a health record that an older node's report lacks.
type polledHealth struct {
	disk  reports.Latency
	epoch int64
	at    time.Time
}

// olderPeers holds a polledHealth by node.
type olderPeers struct{ polled sync.Map }

func (o *olderPeers) get(node uint64) polledHealth {
	value, _ := o.polled.Load(node)
	h, _ := value.(polledHealth)
	return h
}

// pollOlder polls the peers without a complete report: once per election timeout, or in every round while this node compares disks.
func (m *monitor) pollOlder(ctx context.Context) {
	compare := m.disk.Comparing()
	if !compare && time.Since(m.polled) < m.c.Election {
		return
	}
	m.polled = time.Now()
	for _, node := range m.c.Roster.Voters() {
		if node != m.c.Self && !m.c.Board.Complete(node) {
			m.probe(node, func() { m.poll(ctx, node, compare) })
		}
	}
}

func (m *monitor) poll(ctx context.Context, node uint64, compare bool) {
	ctx, cancel := context.WithTimeout(ctx, 2*m.node.Cluster.Replica().AnswerTimeout())
	defer cancel()
	latency, slow, err := remote.Disk(ctx, m.node.Network, node, compare)
	var epoch int64
	if err == nil && m.node.Cluster.State().Placement.PreferredLeaders != "" {
		epoch, err = remote.Fitness(ctx, m.node.Network, node)
	}
	if err == nil {
		m.older.polled.Store(node, polledHealth{reports.Latency{Recent: latency, Slow: slow}, epoch, time.Now()})
	}
}

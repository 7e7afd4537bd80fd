package member

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/router/reports"
)

// silence measures how long each member has been silent. It counts observations instead of reading the clock, so
// the time for which this process was suspended does not count.
type silence struct {
	mu sync.Mutex
	// by has the silent members by ID; protected by mu.
	by map[uint64]time.Duration
}

func (s *silence) of(node uint64) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.by[node]
}

// observe adds an interval to the silence of some members, and ends that of all others.
func (s *silence) observe(silent []uint64, interval time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := make(map[uint64]time.Duration, len(silent))
	for _, id := range silent {
		next[id] = s.by[id] + interval
	}
	s.by = next
}

// replaceAfter is the silence after which a member may be replaced. It spans several reports.
func (m *Member) replaceAfter() time.Duration {
	return max(SilentElections*m.c.Election, 3*reports.Interval)
}

// watchSilence measures the members' silence until ctx ends. Reports also arrive over detours. A node that
// knows no leader may be the partitioned one, so it counts nobody as silent.
func (m *Member) watchSilence(ctx context.Context) {
	interval, last := m.c.Election/2, time.Now()
	periodic.Run(ctx, interval, func() {
		var silent []uint64
		for _, id := range m.Roster.others() {
			if _, reached := m.Network.ReachedFor(id); !reached && m.Board.Heard(id).Before(last) && m.Cluster.Leader() != 0 {
				silent = append(silent, id)
			}
		}
		last = time.Now()
		m.silence.observe(silent, interval)
	})
}

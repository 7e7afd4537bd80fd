package members

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

// moving is the group and the record of a shard whose replica 3 is replaced by replica 4, which has caught up.
type moving struct {
	group
	record

	// dead stops responding at the mark.
	dead   uint64
	marked time.Time
	// leaving is set with marked, for State, which the driver also calls between steps.
	leaving atomic.Bool
}

func (m *moving) State() *system.State {
	s := m.record.State()
	h := system.ShardRecord{ID: 2, Replicas: map[uint64]uint64{1: 11, 2: 12, 3: 13, 4: 14}, Move: system.MoveRecord{From: 13, To: 14, Running: true}}
	if m.leaving.Load() {
		h.Leaving = 3
	} else {
		h.Joining = 4
	}
	s.Shards[2], s.Placement.Factor = h, 3
	return s
}

func (m *moving) AdvanceMove(context.Context, uint64, uint64) error {
	if !m.leaving.Swap(true) {
		m.marked = time.Now()
	}
	return nil
}

func (m *moving) Follows(id uint64) (uint64, bool)        { return 80, id != m.dead || m.marked.IsZero() }
func (m *moving) CompactFirstEntry(context.Context) error { return nil }
func (m *moving) Resend(uint64)                           {}

func (m *moving) Promote(_ context.Context, id uint64, host string, _ uint64) error {
	m.have = raft.Members{Voters: maps.Clone(m.have.Voters)}
	m.have.Voters[id] = host
	m.steps = append(m.steps, fmt.Sprint("promote at ", time.Since(m.marked)))
	return nil
}

func (m *moving) RemoveMember(_ context.Context, id, _ uint64) error {
	delete(m.have.Voters, id)
	m.have.Removed = map[uint64]struct{}{id: {}}
	m.steps = append(m.steps, fmt.Sprint("remove at ", time.Since(m.marked)))
	return nil
}

func TestMovedReplicasSwapTheirVote(t *testing.T) {
	for name, tc := range map[string]struct {
		dead uint64
		want []string
	}{
		"both vote only during the change": {0, []string{"promote at 7.1s", "remove at 7.1s"}},
		"the old replica fails":            {3, []string{"promote at 7.1s", "remove at 7.1s"}},
		"another voter fails":              {2, []string{"promote at 100ms", "remove at 7.1s"}},
		"the new replica fails":            {4, []string{"remove at 21.1s"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &moving{have: raft.Members{Voters: hosts(1, 2, 3), NonVoting: hosts(4)}, dead: tc.dead}
				d := Start(Config{
					Record: m, Linger: 7 * time.Second, Log: slog.New(slog.DiscardHandler),
					Groups:  func() []Group { return []Group{m} },
					Host:    func(uint64, uint64) string { return "host" },
					Applied: func(context.Context, uint64, uint64) (uint64, error) { return 80, nil },
				})
				time.Sleep(time.Minute)
				d.Close()
				if !slices.Equal(m.steps, tc.want) {
					t.Errorf("steps %q, want %q", m.steps, tc.want)
				}
			})
		})
	}
}

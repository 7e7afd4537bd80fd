package placement

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/placement/internal/leadership"
)

// linkWatch moves the leaders off a node whose links are slow. It judges their latency by the rules for a disk's.
// See docs/design/slow-disks.md.
type linkWatch struct {
	*service
	evacuation leadership.Evacuation
}

// LinksSlow reports whether this node's links count as much slower than those of its peers.
func (s *service) LinksSlow() bool { return s.links.Report(false).Slow }

func (w *linkWatch) round(ctx context.Context) {
	members := w.c.Roster.Voters()
	sample := w.majorityRoundTrip(members)
	if _, compare := w.links.Needs(); !compare {
		w.links.Observe(sample, nil, false)
		return
	}
	for _, node := range members {
		if c := w.c.Board.Condition(node); node != w.c.Self {
			w.links.Heard(node, leadership.DiskReport{Latency: c.LinkLatency, Slow: c.SlowLinks})
		}
	}
	was := w.LinksSlow()
	w.links.Observe(sample, [][]uint64{members}, false)
	switch latency := slog.Duration("round_trip", sample.Round(time.Microsecond)); {
	case w.LinksSlow() == was:
	case was:
		w.evacuation.Reset()
		w.c.Log.Info("this node may lead again: its links have recovered, or the faster nodes are not a quorum", latency)
	default:
		w.c.Log.Warn("this node's links are much slower than its peers'; moving leaders to other nodes", latency)
	}
	for id, r := range w.raftReplicas() {
		if fast := w.links.FastQuorum(w.c.Roster.VotersOf(id)); fast != nil {
			w.evacuate(ctx, &w.evacuation, r, fast)
		}
	}
}

// majorityRoundTrip returns how long this node waits for the peers that complete a majority, or 0 if it reaches too few.
func (w *linkWatch) majorityRoundTrip(members []uint64) time.Duration {
	trips := make([]time.Duration, 0, len(members))
	for _, node := range members {
		if last, _ := w.node.RoundTrip(node); last != 0 {
			trips = append(trips, last)
		}
	}
	needed := len(members) / 2
	if needed == 0 || len(trips) < needed {
		return 0
	}
	slices.Sort(trips)
	return trips[needed-1]
}

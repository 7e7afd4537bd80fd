package reports

import (
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// rateWindow is the period that the rates of a shard cover.
const rateWindow = 10 * time.Second

// reading is a snapshot of a replica's counters.
type reading struct {
	at            time.Time
	writes, reads int64
	applying      time.Duration
	waits         raft.Waits
}

func readingOf(d *shard.Data) reading {
	stats := d.Store().Stats()
	return reading{at: time.Now(), writes: stats.Writes(), reads: stats.Ranges, applying: d.ApplyTime(), waits: d.Replica().Waits()}
}

// rates are operations per second, the fraction of the time spent applying commands, and the mean latency of writes.
type rates struct {
	writes, reads, busy float64
	latency             time.Duration
}

// meter keeps the readings of the last rateWindow.
type meter struct {
	mu sync.Mutex
	// readings are by shard ID, oldest first. mu protects them.
	readings map[uint64][]reading
}

// add records one reading per shard and forgets all other shards.
func (m *meter) add(now map[uint64]reading) {
	m.mu.Lock()
	defer m.mu.Unlock()
	kept := make(map[uint64][]reading, len(now))
	for id, newest := range now {
		old := m.readings[id]
		for len(old) > 0 && newest.at.Sub(old[0].at) >= rateWindow {
			old = old[1:]
		}
		kept[id] = append(old, newest)
	}
	m.readings = kept
}

// rates returns a shard's rates between its oldest reading and now.
func (m *meter) rates(shardID uint64, now reading) rates {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.readings[shardID]) == 0 {
		return rates{}
	}
	first := m.readings[shardID][0]
	// A few operations in a new shard's first milliseconds must not look like a high rate.
	seconds := max(now.at.Sub(first.at), Interval).Seconds()
	return rates{
		writes: float64(max(now.writes-first.writes, 0)) / seconds, reads: float64(max(now.reads-first.reads, 0)) / seconds,
		busy: max(now.applying-first.applying, 0).Seconds() / seconds, latency: now.waits.MeanSince(first.waits),
	}
}

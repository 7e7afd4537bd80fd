package admin

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/mvcc"
)

const (
	// loadWindow is the period that the rates of a shard cover.
	loadWindow = 10 * time.Second
	// loadInterval is the time between two samples.
	loadInterval = time.Second
)

// sample is a reading of a replica's operation counters.
type sample struct {
	at            time.Time
	writes, reads int64
}

func sampleOf(stats mvcc.Stats, at time.Time) sample {
	return sample{at: at, writes: stats.Puts + stats.Deletes, reads: stats.Ranges}
}

// load keeps the samples of the last loadWindow.
type load struct {
	mu sync.Mutex
	// samples are by shard ID, oldest first. mu protects them.
	samples map[uint64][]sample
}

// sampleLoad samples the serving replicas until ctx ends.
func (s *Service) sampleLoad(ctx context.Context) {
	ticker := time.NewTicker(loadInterval)
	defer ticker.Stop()
	for {
		layout, now := s.c.Replicas.Layout(), make(map[uint64]sample)
		for id, replica := range layout.Shards {
			now[id] = sampleOf(replica.Store().Stats(), time.Now())
		}
		s.load.add(now)
		select {
		case <-ticker.C:
		case <-layout.Current.Done():
		case <-ctx.Done():
			return
		}
	}
}

// add records one sample per shard and forgets all other shards.
func (l *load) add(now map[uint64]sample) {
	l.mu.Lock()
	defer l.mu.Unlock()
	kept := make(map[uint64][]sample, len(now))
	for id, newest := range now {
		old := l.samples[id]
		for len(old) > 0 && newest.at.Sub(old[0].at) >= loadWindow {
			old = old[1:]
		}
		kept[id] = append(old, newest)
	}
	l.samples = kept
}

// rates returns a shard's operations per second between its oldest sample and now.
func (l *load) rates(shardID uint64, now sample) (writes, reads float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.samples[shardID]) == 0 {
		return 0, 0
	}
	first := l.samples[shardID][0]
	// A few operations in a new shard's first milliseconds must not look like a high rate.
	seconds := max(now.at.Sub(first.at), loadInterval).Seconds()
	return float64(max(now.writes-first.writes, 0)) / seconds, float64(max(now.reads-first.reads, 0)) / seconds
}

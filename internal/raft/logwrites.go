package raft

import (
	"sync"
	"time"
)

// LogWrites tracks the log writes of all hosts of a node, to detect a slow or hung disk. A hung disk stalls only the
// replicas that have something to write. The others would stay leaders without being able to serve, because a data
// shard gets its revisions from the system shard, which uses the same disk.
type LogWrites struct {
	mu sync.Mutex
	// began holds the start time of each in-flight write, by a sequence number; protected by mu.
	began map[uint64]time.Time
	next  uint64
	// sum and squares total the durations in seconds, and their squares, of the fsynced writes since the last Sample;
	// protected by mu.
	sum, squares float64
}

// begin records the start of a write, and returns a function that records its end. A nil LogWrites records nothing.
func (w *LogWrites) begin() (end func()) {
	if w == nil {
		return func() {}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.began == nil {
		w.began = make(map[uint64]time.Time)
	}
	w.next++
	id := w.next
	w.began[id] = time.Now()
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.began, id)
	}
}

// Stuck reports whether a write has been in flight for longer than d.
func (w *LogWrites) Stuck(d time.Duration) bool { return w.Pending() > d }

// Pending returns the age of the oldest write in flight, or 0.
func (w *LogWrites) Pending() (age time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, began := range w.began {
		age = max(age, time.Since(began))
	}
	return age
}

// synced records the end of a write with an fsync. A nil LogWrites records nothing.
func (w *LogWrites) synced(began time.Time) {
	if w == nil {
		return
	}
	took := max(time.Since(began), time.Microsecond).Seconds()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sum += took
	w.squares += took * took
}

// Sample returns the mean latency of the fsynced writes that have ended since the last call, or 0 if there were none.
// Each write is weighted by its duration, so that many fast writes do not hide a slow one.
func (w *LogWrites) Sample() (latency time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sum > 0 {
		latency = time.Duration(w.squares / w.sum * float64(time.Second))
	}
	w.sum, w.squares = 0, 0
	return latency
}

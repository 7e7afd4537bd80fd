package callmux

import (
	"bytes"
	"maps"
	"slices"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

const (
	// A stream's interval is the longest time between two messages while a call is unfinished. The lower bound is the default.
	minHeartbeatInterval, maxHeartbeatInterval = time.Second, 5 * time.Second
	// idleHeartbeatInterval applies without calls. Heartbeats then only keep proxies from closing the stream.
	idleHeartbeatInterval = 10 * time.Second
	// reviewDelay is how soon a change of a stream's calls shows in its lagging keys. A review visits every call.
	reviewDelay = 250 * time.Millisecond
)

// reviewSoonLocked has the writer look for a change of the lagging keys within reviewDelay.
func (s *stream) reviewSoonLocked() {
	if !s.reviewing {
		s.reviewing = true
		s.reviewDue.Reset(reviewDelay)
	}
}

func (s *stream) reviewNow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reviewing = true
	s.reviewDue.Reset(0)
}

// lagChanged reports whether the last heartbeat's lagging keys are out of date.
func (w *writer) lagChanged() bool {
	w.mu.Lock()
	w.reviewing = false
	w.mu.Unlock()
	return !slices.EqualFunc(w.laggingKeys(), w.reported, bytes.Equal)
}

// rest postpones the heartbeat that is due if the stream has become idle, and reports whether it did.
func (w *writer) rest() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	left := idleHeartbeatInterval - time.Since(w.lastHeartbeat)
	w.resting = len(w.calls) == 0 && left > 0
	if w.resting {
		w.heartbeatDue.Reset(left)
	}
	return w.resting
}

func (w *writer) heartbeat() *latchkeyv1.Heartbeat {
	w.lastHeartbeat, w.reported = time.Now(), w.laggingKeys()
	return &latchkeyv1.Heartbeat{MemberId: w.server.config.MemberID, IntervalMs: w.interval.Milliseconds(), Lagging: w.reported}
}

// laggingKeys returns one key for each lagging shard of the stream's calls, in order.
func (s *stream) laggingKeys() (lagging [][]byte) {
	// The lowest key stands for its shard, so a client can tell that the same shard still lags.
	lowest := make(map[uint64][]byte)
	for _, key := range s.keys() {
		if shard := s.server.config.ShardOf(key); lowest[shard] == nil || bytes.Compare(key, lowest[shard]) < 0 {
			lowest[shard] = key
		}
	}
	for shard, key := range lowest {
		if s.server.lag.lagging(shard, key) {
			lagging = append(lagging, key)
		}
	}
	slices.SortFunc(lagging, bytes.Compare)
	return lagging
}

// keys returns the keys of the calls whose lag the client wants to know.
func (s *stream) keys() [][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	keys := slices.Collect(maps.Values(s.waits))
	if !s.lagOfAllCalls || len(s.calls) == len(s.waits) {
		return keys
	}
	for id, c := range s.calls {
		if s.waits[id] != nil {
			continue
		}
		if key := s.server.config.KeyOf(c.Request); len(key) > 0 {
			keys = append(keys, key)
		}
	}
	return keys
}

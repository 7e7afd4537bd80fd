package callstream

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// A stream is checked twice per heartbeat interval. It counts checks instead of time, so that a pause of this process
// does not look like one of the server.
const (
	// silentChecks without a message fail a stream, and deadChecks close it.
	silentChecks, deadChecks = 5, 120
	// keepaliveChecks without a call cause an empty batch, and idleChecks close a stream that has no calls left.
	keepaliveChecks, idleChecks = 20, 600
	// The heartbeat interval is taken to be within these bounds.
	minInterval, maxInterval = 100 * time.Millisecond, 10 * time.Second
	probeTimeout             = 5 * time.Second
	lagSpacing               = 10 * time.Second
)

func (s *Stream) interval() time.Duration {
	return min(max(time.Duration(s.heartbeat.Load().GetIntervalMs())*time.Millisecond, minInterval), maxInterval)
}

// supervise checks the stream until it ends.
func (s *Stream) supervise() {
	ticker := time.NewTicker(s.interval() / 2)
	defer ticker.Stop()
	probing := make(chan struct{}, 1)
	var silent, unused streak
	for {
		select {
		case <-ticker.C:
		case <-s.ctx.Done():
			return
		}
		s.checkEndpoints()
		s.checkUse(&unused)
		if s.unfinished.Load() == 0 {
			silent.checks = 0 // an idle stream gets few heartbeats
			continue
		}
		switch checks := silent.next(s.messages.Load()); {
		case checks >= deadChecks:
			s.hangUp()
		case isClosed(s.failed):
		case checks >= silentChecks:
			s.shun()
			s.fail()
		case len(s.heartbeat.Load().GetLagging()) > 0 && len(probing) == 0:
			probing <- struct{}{}
			go func() { s.probe(); <-probing }()
		}
	}
}

// streak counts the checks for which a counter has not changed.
type streak struct {
	value  uint64
	checks int
}

func (k *streak) next(value uint64) int {
	if k.checks++; value != k.value {
		*k = streak{value: value}
	}
	return k.checks
}

// checkUse keeps the stream alive while it is needed, and closes it afterwards.
func (s *Stream) checkUse(unused *streak) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch checks := unused.next(s.lastID); {
	case s.unfinished.Load() == 0 && (s.draining.Load() || checks >= idleChecks):
		s.draining.Store(true)
		s.hangUp()
	case checks%keepaliveChecks == keepaliveChecks-1 && len(s.queue) == 0:
		s.queue = append(s.queue, queued{})
		s.signal()
	}
}

// probe fails the stream if its node lags on a shard that another node can serve.
func (s *Stream) probe() {
	ctx, cancel := context.WithTimeout(s.ctx, probeTimeout)
	defer cancel()
	var probes sync.WaitGroup
	for _, key := range s.heartbeat.Load().GetLagging() {
		probes.Go(func() {
			if s.t.config.Probe(ctx, key, s.heartbeat.Load().GetMemberId()) != nil {
				return
			}
			// If the shard has only just recovered, the next heartbeat says so.
			timing.Sleep(s.ctx, s.interval()*3/2)
			same := func(other []byte) bool { return bytes.Equal(key, other) }
			if slices.ContainsFunc(s.heartbeat.Load().GetLagging(), same) && s.t.mayLeaveLag() {
				s.shun()
				s.fail()
			}
		})
	}
	probes.Wait()
}

// mayLeaveLag limits the moves for lag, because each adds to the load that may be its cause.
func (t *Transport) mayLeaveLag() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.lagged) < lagSpacing {
		return false
	}
	t.lagged = time.Now()
	return true
}

// checkEndpoints drains the stream if its endpoint may have been removed.
func (s *Stream) checkEndpoints() {
	now := s.t.config.Endpoints()
	if slices.ContainsFunc(s.endpoints, func(e string) bool { return !slices.Contains(now, e) }) {
		s.draining.Store(true)
	}
}

// shun drains the stream, and has the next one go to another node if possible.
func (s *Stream) shun() {
	s.broken.Store(true)
	s.t.avoid.Store(s.heartbeat.Load().GetMemberId())
	s.draining.Store(true)
}

// fail tells the waiting calls to move. The stream stays open, so their entries keep their positions meanwhile.
func (s *Stream) fail() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining.Store(true); !isClosed(s.failed) {
		close(s.failed)
		s.dropBacklogLocked()
	}
}

package lock

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

const (
	// idleTime is how long the tracker of a long queue outlives its last user, so that the next call need not read the queue.
	idleTime = 30 * time.Second
	// maxIdleBytes bounds the memory of these idle trackers, as of when each became idle.
	maxIdleBytes = 64 << 20
	// trackerOverhead and entryOverhead estimate the memory of a tracker and an entry, apart from keys and values.
	trackerOverhead = 32 << 10
	entryOverhead   = 768
)

// trackedBytes estimates the memory of an entry that is kept both encoded and decoded.
func trackedBytes(kv *mvccpb.KeyValue) int64 {
	return int64(2*(len(kv.Key)+len(kv.Value)) + entryOverhead)
}

// subscribe notifies a waiter of its turn in a queue, and gives it an access check, until leave is called.
func (s *Service) subscribe(prefix string, w *waiter) (leave func(), err error) {
	tr, err := s.acquireTracker(queueID{prefix, w.alone}, w)
	if err != nil {
		return nil, err
	}
	tr.add(w) // not under s.mu, so that a busy queue delays no other
	w.access = s.store.QueueAccess(prefix, w.key)
	return func() {
		w.access.Close()
		tr.remove(w)
		s.releaseTracker(tr, w)
	}, nil
}

// acquireTracker returns a queue's tracker, which it starts if necessary. w is nil for a query. The caller must call releaseTracker.
func (s *Service) acquireTracker(id queueID, w *waiter) (*tracker, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := context.Cause(s.life.Context()); err != nil {
		return nil, err
	}
	tr := s.tracked[id]
	if tr == nil {
		var ctx context.Context
		tr = &tracker{
			s: s, queueID: id, waiters: make(map[string][]*waiter),
			memory: reservation{from: s.memory}, payer: s.life.Context(),
			wake: make(chan struct{}, 1), reading: make(chan struct{}, 1), renewing: make(chan struct{}, 1),
		}
		ctx, tr.stop = context.WithCancel(s.life.Context())
		s.tracked[id] = tr
		s.life.Go(func(context.Context) { tr.run(ctx) })
	}
	s.endIdle(tr)
	tr.users++
	if w != nil {
		w.tr = tr
		tr.waiting++
		s.addWaiter(w)
	}
	return tr, nil
}

func (s *Service) releaseTracker(tr *tracker, w *waiter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w != nil {
		tr.waiting--
		s.removeWaiter(w)
	}
	tr.users--
	if tr.users > 0 {
		return
	}
	size := trackerOverhead + tr.bytes.Load()
	if !tr.long.Load() || s.tracked[tr.queueID] != tr || s.idleBytes > 0 && s.idleBytes+size > maxIdleBytes {
		s.drop(tr)
		return
	}
	tr.idleBytes, s.idleBytes = size, s.idleBytes+size
	tr.idle = time.AfterFunc(idleTime, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if tr.users == 0 {
			s.drop(tr)
		}
	})
}

// endIdle stops counting a tracker as idle. mu must be held.
func (s *Service) endIdle(tr *tracker) {
	if tr.idle != nil {
		tr.idle.Stop()
		tr.idle, s.idleBytes = nil, s.idleBytes-tr.idleBytes
	}
}

// drop ends a tracker. mu must be held.
func (s *Service) drop(tr *tracker) {
	tr.stop()
	s.endIdle(tr)
	if s.tracked[tr.queueID] == tr {
		delete(s.tracked, tr.queueID)
	}
}

// tracksLong reports whether a queue has a tracker and was long when it was last counted.
func (s *Service) tracksLong(id queueID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	tr := s.tracked[id]
	return tr != nil && tr.long.Load()
}

package provider

import (
	"math/rand/v2"
	"sync"
	"time"
)

// Sessions holds the state that a provider keeps for gateways between their calls. A session that nobody
// uses for a while is closed, because its gateway may be gone. The zero value is empty and ready, and it is
// safe for concurrent use.
type Sessions[T interface{ Close() }] struct {
	// mu protects the fields below and those of the sessions.
	mu     sync.Mutex
	open   map[uint64]*session[T]
	closed bool
}

type session[T any] struct {
	value T
	idle  time.Duration
	timer *time.Timer
	users int
	// used is when the last user left.
	used time.Time
	// removed says that the last user closes the value.
	removed bool
}

// Add takes over a value and returns its ID, which is random so that a restarted provider does not reuse it.
func (s *Sessions[T]) Add(value T, idle time.Duration) (id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id == 0 || s.open[id] != nil {
		id = rand.Uint64()
	}
	if s.closed {
		value.Close()
		return id
	}
	if s.open == nil {
		s.open = make(map[uint64]*session[T])
	}
	e := &session[T]{value: value, idle: idle, used: time.Now()}
	e.timer = time.AfterFunc(idle, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if e.users == 0 && time.Since(e.used) >= idle {
			s.removeLocked(id)
		}
	})
	s.open[id] = e
	return id
}

// Use returns a session's value, which stays open until release is called. ok is false if it has ended.
func (s *Sessions[T]) Use(id uint64) (value T, release func(), ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.open[id]
	if e == nil {
		return value, nil, false
	}
	e.users++
	return e.value, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		e.users, e.used = e.users-1, time.Now()
		if !e.removed {
			e.timer.Reset(e.idle)
		} else if e.users == 0 {
			e.value.Close()
		}
	}, true
}

// Remove ends a session, if it exists.
func (s *Sessions[T]) Remove(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeLocked(id)
}

func (s *Sessions[T]) removeLocked(id uint64) {
	e := s.open[id]
	if e == nil {
		return
	}
	delete(s.open, id)
	e.timer.Stop()
	e.removed = true
	if e.users == 0 {
		e.value.Close()
	}
}

// Close ends all sessions, also those that are added later.
func (s *Sessions[T]) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for id := range s.open {
		s.removeLocked(id)
	}
}

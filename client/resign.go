package client

import (
	"context"
	"reflect"
	"runtime"
	"time"
)

// leaderWork is the application's work during a term. Closing the client lets it stop before the leader resigns.
type leaderWork struct {
	grant *Grant
	// returned is closed when the work has stopped.
	returned chan struct{}
}

// runWork runs a leader's work, unless the client is closed.
func (s *Session) runWork(g *Grant, work func(*Grant) error) (err error) {
	w := &leaderWork{g, make(chan struct{})}
	defer close(w.returned)
	// Client.Close ends open before it loads the work, so at least one of the two sees the other.
	s.work.Store(w)
	if s.c.open.Err() != nil {
		return ErrClosed
	}
	asLeader(func() { err = work(g) })
	return err
}

// closeAfterWork is like Close, but first tells a leader's work to stop and waits for it. That continues in the
// background if ctx ends or wait is false.
func (s *Session) closeAfterWork(ctx context.Context, wait bool) error {
	w := s.work.Load()
	if w == nil {
		return s.Close(ctx)
	}
	w.grant.end(ErrClosed)
	detached, closed := context.WithoutCancel(ctx), make(chan error, 1)
	go func() { // ends within a TTL and cleanupDeadline
		w.grant.awaitStop(w.returned)
		closed <- s.Close(detached)
	}()
	if !wait {
		return nil
	}
	return s.awaitClose(ctx, closed)
}

// awaitStop gives a leader's work one TTL to stop.
func (g *Grant) awaitStop(stopped <-chan struct{}) {
	select {
	case <-stopped:
	case <-time.After(g.s.ttl):
		g.s.c.etcd.GetLogger().Sugar().Warnw("the leader's work has not stopped within one TTL, and may overlap the next leader's",
			"election", g.name, "ttl", g.s.ttl)
	}
}

// asLeader calls application code that a resignation waits for. Its stack frame is the marker for calledByLeader.
func asLeader(fn func()) { fn() }

// calledByLeader reports whether the caller runs inside asLeader, and would wait for itself if it waited for the
// resignation. The result affects only how long a Close blocks, never when the leader resigns.
func calledByLeader() bool {
	const maxDepth = 1024
	marker := runtime.FuncForPC(reflect.ValueOf(asLeader).Pointer()).Name()
	callers := make([]uintptr, maxDepth)
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)])
	for {
		frame, more := frames.Next()
		if frame.Function == marker {
			return true
		}
		if !more {
			return false
		}
	}
}

package client

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"
)

// leaderWork is the application's work during a term. Closing the client lets it stop before the leader resigns.
type leaderWork struct {
	grant *Grant
	// returned is closed when the work has stopped.
	returned chan struct{}
	// runner runs the application's code.
	runner goroutine
}

// runWork runs a leader's work, unless the client is closed.
func (s *Session) runWork(g *Grant, work func(*Grant) error) error {
	w := &leaderWork{grant: g, returned: make(chan struct{})}
	w.runner.record()
	defer close(w.returned)
	// Client.Close ends open before it loads the work, so at least one of the two sees the other.
	s.work.Store(w)
	if s.c.open.Err() != nil {
		return ErrClosed
	}
	return work(g)
}

// calledByWork reports whether the caller is the session's leader work, which must not wait for itself.
func (s *Session) calledByWork() bool {
	w := s.work.Load()
	return w != nil && w.runner.isCurrent()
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

// goroutine identifies a goroutine, because Close has no argument that could identify its caller. It affects only how
// long Close blocks, never when a leader resigns.
type goroutine struct{ id atomic.Uint64 }

func (g *goroutine) record() { g.id.Store(goroutineID()) }

func (g *goroutine) isCurrent() bool { return g.id.Load() == goroutineID() }

// goroutineID returns the number in the header of the caller's stack trace.
func goroutineID() (id uint64) {
	header := make([]byte, 64)
	_, _ = fmt.Sscanf(string(header[:runtime.Stack(header, false)]), "goroutine %d", &id) // with 0, Close does not wait
	return id
}

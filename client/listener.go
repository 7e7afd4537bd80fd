package client

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/client/callstream"
)

const (
	// maxEvents bounds the events that wait for a listener.
	maxEvents = 16 << 10
	// flushTimeout is how long Close waits for a listener.
	flushTimeout = time.Second
)

// SetListener has the client pass its events to listen, or to no listener if that is nil. The end of a grant goes to
// the listener that got its start.
//
// The client calls listen on a separate goroutine, one event at a time, so it delays no request and no loss notice. If
// 16,384 events are waiting, further ones are dropped. A panic is recovered and logged.
// Client.Close waits for the remaining events for up to a second.
func (c *Client) SetListener(listen func(Event)) {
	if listen == nil {
		c.listener.Store(nil)
		return
	}
	c.listener.Store(&listener{listen: func(e Event) { c.callBack("listener", func() { listen(e) }) }})
}

// callBack runs application code, and logs a panic instead of passing it on.
func (c *Client) callBack(what string, fn func()) {
	defer func() {
		if p := recover(); p != nil {
			c.etcd.GetLogger().Sugar().Errorw("the lock client's "+what+" panicked", "panic", p)
		}
	}()
	fn()
}

// listener queues events for a callback. It has a goroutine only while events are waiting.
type listener struct {
	listen func(Event)
	// stream is the lock stream to the endpoints that the client has used last.
	stream atomic.Pointer[callstream.Stream]

	// mu protects the remaining fields.
	mu sync.Mutex
	// queue starts with the event that is being delivered.
	//
	// Invariant: deliver runs if and only if queue is not empty.
	queue   []Event
	dropped int
	// pending counts the queued and expected events. idle is closed when it returns to 0, and is nil before the first event.
	pending int
	idle    chan struct{}
}

// emit never blocks.
func (l *listener) emit(e Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.queue) == maxEvents {
		l.dropped++
		return
	}
	e.Dropped, l.dropped = l.dropped, 0
	l.expectLocked(1)
	l.queue = append(l.queue, e)
	if len(l.queue) == 1 {
		go l.deliver(e)
	}
}

func (l *listener) deliver(e Event) {
	for more := true; more; {
		l.listen(e)
		l.mu.Lock()
		l.queue = l.queue[1:]
		more = len(l.queue) > 0
		if more {
			e = l.queue[0]
		}
		l.expectLocked(-1)
		l.mu.Unlock()
	}
}

// expect changes the number of events that flush waits for.
func (l *listener) expect(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expectLocked(n)
}

func (l *listener) expectLocked(n int) {
	if l.pending == 0 {
		l.idle = make(chan struct{})
	}
	l.pending += n
	if l.pending == 0 {
		close(l.idle)
	}
}

// flush waits until no event is pending, for at most flushTimeout.
func (l *listener) flush() {
	l.mu.Lock()
	idle := l.idle
	l.mu.Unlock()
	if idle != nil {
		select {
		case <-idle:
		case <-time.After(flushTimeout):
		}
	}
}

package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/latchkey-db/latchkey/internal/client/callstream"
)

// EventKind says what an Event reports. Its values suit the labels of metrics.
type EventKind string

// The kinds of events. Each EventAcquired is followed by exactly one EventReleased or EventLost.
const (
	// EventAcquired has the Name of a lock or election, and the Duration of the wait.
	EventAcquired EventKind = "acquired"
	// EventAcquireFailed has the Name, the Duration of the wait, and the call's Err.
	EventAcquireFailed EventKind = "acquire_failed"
	// EventReleased has the Name and the Duration of a hold that the program has ended.
	EventReleased EventKind = "released"
	// EventLost has the Name, the Duration of the hold, and the cause as Err.
	EventLost EventKind = "lost"
	// EventRenewalFailed has the Err of a failed attempt, or of a renewal that is overdue. The session keeps trying.
	EventRenewalFailed EventKind = "renewal_failed"
	// EventFailover has the Endpoint that the client has left. NewEndpoint is the address of its new lock stream. That is
	// empty if the client returns to all endpoints, as it does on etcd and after leaving a node that a hint has named.
	EventFailover EventKind = "failover"
)

// Event is what a listener receives. Its Kind says which other fields are set.
type Event struct {
	Kind     EventKind
	Name     string
	Duration time.Duration
	Err      error
	Endpoint string
	// Dropped counts the events directly before this one that did not fit into the listener's queue.
	Dropped     int
	NewEndpoint string
}

var errRenewalOverdue = errors.New("a renewal has not succeeded within a tenth of the TTL")

// acquired reports the result of an acquire that began at a time of the session's clock, and later the end of its grant.
func (l *listener) acquired(s *Session, name string, began time.Duration, g *Grant, err error) {
	granted := s.c.clock()
	if err != nil {
		l.emit(Event{Kind: EventAcquireFailed, Name: name, Duration: granted - began, Err: err})
		return
	}
	l.expect(1)
	l.emit(Event{Kind: EventAcquired, Name: name, Duration: granted - began})
	report := &endReport{stopExpecting: sync.OnceFunc(func() { l.expect(-1) })}
	report.send = sync.OnceFunc(func() {
		e := Event{Kind: EventLost, Name: name, Duration: s.c.clock() - granted, Err: g.ended()}
		// Closing etcd also causes ErrClosed, but releases nothing.
		if errors.Is(e.Err, ErrReleased) || errors.Is(e.Err, ErrClosed) && s.c.conns.alive.Err() == nil {
			e.Kind, e.Err = EventReleased, nil
		}
		l.emit(e)
		report.stopExpecting()
	})
	g.report.Store(report)
	context.AfterFunc(g.context().Context, report.send)
}

// endReport is the event for the end of a grant. Its functions are idempotent.
type endReport struct {
	send func()
	// stopExpecting keeps Client.Close from waiting for the event.
	stopExpecting func()
}

// renewalFailed reports the error of an attempt, unless that is nil or the attempt was cancelled.
func (c *Client) renewalFailed(attempt context.Context, err error) {
	if l := c.listener.Load(); l != nil && err != nil && attempt.Err() == nil {
		l.emit(Event{Kind: EventRenewalFailed, Err: err})
	}
}

// usingStream reports a failover if a lock stream to the endpoints replaces a broken one.
func (c *Client) usingStream(s *callstream.Stream) {
	if l := c.listener.Load(); l != nil && l.stream.Load() != s {
		if previous := l.stream.Swap(s); previous != nil && previous != s {
			c.leftStream(previous.Broken(), s.Addr())
		}
	}
}

// leftStream reports a failover from the server of a stream, which may be nil.
func (c *Client) leftStream(s grpc.ClientStream, to string) {
	l := c.listener.Load()
	if s == nil || l == nil {
		return
	}
	if server, ok := peer.FromContext(s.Context()); ok {
		l.emit(Event{Kind: EventFailover, Endpoint: server.Addr.String(), NewEndpoint: to})
	}
}

func (c *Client) leftEndpoint(endpoint string) {
	if l := c.listener.Load(); l != nil {
		l.emit(Event{Kind: EventFailover, Endpoint: endpoint})
	}
}

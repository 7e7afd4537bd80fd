package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// acceptFrom serves the connections of a listener until that is closed.
func (m *Mesh) acceptFrom(l net.Listener) {
	backoff := timing.Backoff{First: firstPause, Max: longestPause}
	for {
		conn, err := l.Accept()
		switch {
		case err == nil:
			backoff.Reset()
			if !m.spawn(func() { m.accept(conn) }) {
				_ = conn.Close() // the mesh is closing
			}
			continue
		case errors.Is(err, net.ErrClosed):
			return
		}
		m.cfg.Log.Error("cannot accept peer connection", slog.String("address", l.Addr().String()), slog.String("error", err.Error()))
		if !timing.Sleep(m.life.Context(), backoff.Next()) {
			return
		}
	}
}

// accept runs the handshake on a connection and serves its stream.
func (m *Mesh) accept(conn net.Conn) {
	defer func() { _ = conn.Close() }()
	g, err := m.answer(m.life.Context(), conn)
	m.unproved.done(conn)
	if err != nil {
		return
	}
	defer m.leave(g.Node)
	if g.Probe {
		return // it must not replace the caller's stream of calls
	}
	ctx, cancel := context.WithCancel(g.key.Valid) // so no message is handled after the key is dropped
	defer cancel()
	unhook := context.AfterFunc(m.life.Context(), cancel)
	defer unhook()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	if !m.begun(g.Node, g.Process, &cancel) {
		return // another process of the node connected first
	}
	defer m.ended(g.Node, &cancel)
	if g.Purpose != asksToJoin && m.cfg.Admit(g.Hello) != nil {
		return // forgotten meanwhile
	}
	if conn.SetDeadline(time.Time{}) != nil {
		return
	}
	serve := m.purpose(g)
	if serve == nil {
		return
	}
	s := &inbound{m.stream(conn, g.Node)}
	var beating sync.WaitGroup
	beating.Go(func() { s.beat(ctx) })
	defer beating.Wait()
	defer cancel()
	if g.Purpose == carriesCalls {
		m.replace(g.Node, &cancel)
		defer m.replaced(g.Node, &cancel)
	}
	m.logEnd(route{g.Node, g.Host}, g.Purpose, "inbound", serve(ctx, g, s))
}

// inbound is the listener's end of a stream.
type inbound struct{ *stream }

// receive passes the stream's messages to fn. It returns when ctx ends (which closes the
// connection), the stream breaks, the caller is silent for too long, or fn fails.
func (s *inbound) receive(ctx context.Context, fn func([]byte) error) error {
	s.extend = func() { _ = s.conn.SetReadDeadline(time.Now().Add(2 * s.timeout)) } // if this fails, so does the read
	for {
		b, err := s.stream.receive()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return fmt.Errorf("%w: %w", errSilent, err)
		}
		if err == nil && len(b) > 0 {
			err = fn(b)
		}
		if err != nil {
			return err
		}
	}
}

// purpose returns the function that serves the greeting's type of stream, or nil if there is none.
func (m *Mesh) purpose(g *greeting) func(context.Context, *greeting, *inbound) error {
	if g.Purpose == carriesCalls {
		return m.serveCalls
	}
	if g.Purpose == asksToJoin {
		return nil // the handshake was the whole exchange
	}
	m.mu.Lock()
	w := m.wires[g.Host]
	m.mu.Unlock()
	switch {
	case w == nil:
		return nil
	case g.Purpose == carriesMessages:
		return w.serveMessages
	}
	return w.serveSnapshot
}

// enter counts a connection of a node, unless it has too many.
func (m *Mesh) enter(node uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.inbound[node] == maxStreams {
		return false
	}
	m.inbound[node]++
	return true
}

func (m *Mesh) leave(node uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.inbound[node]--
	if m.inbound[node] == 0 {
		delete(m.inbound, node)
	}
}

// begun registers the cancel function of a node's stream, and ended removes it. begun returns false
// if another process is connected as that node.
func (m *Mesh) begun(node uint64, process string, cancel *context.CancelFunc) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.standsForLocked(node, process) {
		return false
	}
	if m.streams[node] == nil {
		m.streams[node] = make(map[*context.CancelFunc]string)
	}
	m.streams[node][cancel] = process
	return true
}

func (m *Mesh) ended(node uint64, cancel *context.CancelFunc) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.streams[node], cancel)
	if len(m.streams[node]) == 0 {
		delete(m.streams, node)
	}
}

// replace registers a node's new stream of calls and ends the older one, which the node has
// abandoned.
func (m *Mesh) replace(node uint64, cancel *context.CancelFunc) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if older := m.callers[node]; older != nil {
		(*older)()
	}
	m.callers[node] = cancel
}

// replaced unregisters a stream of calls, unless a newer one has replaced it.
func (m *Mesh) replaced(node uint64, cancel *context.CancelFunc) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.callers[node] == cancel {
		delete(m.callers, node)
	}
}

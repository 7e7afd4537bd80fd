package peer

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// snapshotTimeout bounds how long the other node may take for one chunk of a snapshot.
const snapshotTimeout = time.Minute

// route identifies a Raft host on another node.
type route struct {
	node uint64
	host string
}

// Wire carries the frames of one Raft host to the hosts of that name on other nodes.
type Wire struct {
	m    *Mesh
	host string

	// using is read-locked while a frame is being delivered.
	using sync.RWMutex
	// message and chunk receive incoming frames. They are nil unless the wire listens; protected by
	// using.
	message func(from uint64, frame []byte)
	chunk   func(from uint64, frame []byte) bool
}

// Wire returns the wire of the Raft hosts of a name.
func (m *Mesh) Wire(host string) *Wire { return &Wire{m: m, host: host} }

// Listen passes incoming frames to message, and snapshot chunks to chunk, which reports whether it
// accepted the chunk. The chunks of one stream are delivered in sequence. Until Listen is called,
// streams from other nodes' hosts are rejected.
func (w *Wire) Listen(message func(from uint64, frame []byte), chunk func(from uint64, frame []byte) bool) {
	w.using.Lock()
	w.message, w.chunk = message, chunk
	w.using.Unlock()
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	w.m.wires[w.host] = w
}

// StopListening undoes Listen. Nothing is delivered after it returns.
func (w *Wire) StopListening() {
	w.m.mu.Lock()
	delete(w.m.wires, w.host)
	w.m.mu.Unlock()
	w.using.Lock()
	defer w.using.Unlock()
	w.message, w.chunk = nil, nil
}

// serveMessages delivers the frames of a stream.
func (w *Wire) serveMessages(ctx context.Context, g *greeting, s *inbound) error {
	return s.receive(ctx, func(b []byte) error {
		w.using.RLock()
		defer w.using.RUnlock()
		if w.message == nil {
			return errClosed
		}
		w.message(g.Node, b)
		return nil
	})
}

// serveSnapshot delivers and acknowledges the chunks of a snapshot.
func (w *Wire) serveSnapshot(ctx context.Context, g *greeting, s *inbound) error {
	take := func(b []byte) bool {
		w.using.RLock()
		defer w.using.RUnlock()
		return w.chunk != nil && w.chunk(g.Node, b)
	}
	return s.receive(ctx, func(b []byte) error {
		taken := take(b)
		if err := s.send(acknowledgement(taken)); err != nil {
			return err
		}
		if !taken {
			return errChunk
		}
		return nil
	})
}

// Messages is a stream of frames to another node. Frames may be lost.
type Messages struct {
	stream *pooled
	ctx    context.Context //nolint:containedctx // ends with this use of the stream
	cancel context.CancelFunc
	// release returns the stream to the pool, once.
	release func()
	// sending counts the calls of Send in flight.
	sending atomic.Int32
}

// Connect returns a stream of frames to a node, which ends with ctx at the latest. It needs no new
// connection if the node is reached and both wires listen.
func (w *Wire) Connect(ctx context.Context, node uint64) (*Messages, error) {
	r := route{node, w.host}
	stream, err := w.m.acquireStream(ctx, r)
	if err != nil {
		return nil, err
	}
	s := &Messages{stream: stream}
	s.ctx, s.cancel = context.WithCancel(ctx)
	s.release = sync.OnceFunc(func() {
		if s.sending.Load() > 0 {
			stream.life.Cancel(errClosed) // nothing else interrupts a write
		}
		w.m.pool.release(r, stream)
	})
	context.AfterFunc(s.ctx, s.release)
	return s, nil
}

// Send sends a frame. It blocks while the other node does not read, and fails once the stream is
// broken.
func (s *Messages) Send(frame []byte) error {
	if s.ctx.Err() != nil {
		return errClosed
	}
	s.sending.Add(1)
	defer s.sending.Add(-1)
	if s.ctx.Err() != nil { // release may have missed this call
		return errClosed
	}
	return s.stream.send(frame)
}

// Close ends the stream. Its connection may stay open for the next Connect.
func (s *Messages) Close() {
	s.cancel()
	s.release()
}

// Snapshot is a stream of a snapshot's chunks to another node.
type Snapshot struct {
	ch *channel
	// taken yields the acknowledgement of each chunk, and is closed when the stream breaks.
	taken   chan bool
	reading sync.WaitGroup
}

// ConnectSnapshot opens a stream for one snapshot to a node. The stream ends with ctx at the
// latest.
func (w *Wire) ConnectSnapshot(ctx context.Context, node uint64) (*Snapshot, error) {
	ch, err := w.m.open(ctx, greeting{To: node, Purpose: carriesSnapshot, Host: w.host})
	if err != nil {
		return nil, err
	}
	s := &Snapshot{ch: ch, taken: make(chan bool, 1)}
	s.reading.Go(func() {
		defer close(s.taken)
		for {
			b, err := ch.receive()
			if err != nil {
				ch.life.Cancel(err)
				w.m.logEnd(route{node, w.host}, carriesSnapshot, "outbound", err)
				return
			}
			select {
			case s.taken <- bytes.Equal(b, acknowledgement(true)):
			case <-ch.life.Context().Done():
				return
			}
		}
	})
	return s, nil
}

// Send sends one chunk and returns when the other node has accepted it. So once the last chunk has
// been sent, that node has the whole snapshot.
func (s *Snapshot) Send(frame []byte) error {
	t := time.AfterFunc(snapshotTimeout, func() { s.ch.life.Cancel(errSilent) })
	defer t.Stop()
	if err := s.ch.send(frame); err != nil {
		return fmt.Errorf("send snapshot: %w", err)
	}
	taken, ok := <-s.taken
	switch {
	case !ok:
		return fmt.Errorf("send snapshot: %w", context.Cause(s.ch.life.Context()))
	case !taken:
		return errChunk
	}
	return nil
}

// Close ends the stream.
func (s *Snapshot) Close() {
	s.ch.close()
	s.reading.Wait()
}

// acknowledgement encodes the response to one chunk of a snapshot.
func acknowledgement(taken bool) []byte {
	if taken {
		return binary.AppendUvarint(nil, 1)
	}
	return binary.AppendUvarint(nil, 0)
}

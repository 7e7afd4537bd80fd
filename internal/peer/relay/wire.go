package relay

import (
	"context"
	"sync"

	"github.com/latchkey-db/latchkey/internal/peer"
)

// wire carries one Raft host's frames. On a detour they travel as calls.
type wire struct {
	n      *Network
	host   string
	direct peer.HostWire

	// listening counts the frames that are being delivered.
	listening sync.WaitGroup
	message   func(from uint64, frame []byte)
	chunk     func(from uint64, frame []byte) bool
}

// HostWire returns the wire of the Raft hosts of a name.
func (n *Network) HostWire(host string) peer.HostWire {
	return &wire{n: n, host: host, direct: n.direct.HostWire(host)}
}

// Listen delivers direct and relayed frames.
func (w *wire) Listen(message func(from uint64, frame []byte), chunk func(from uint64, frame []byte) bool) {
	w.direct.Listen(message, chunk)
	w.n.mu.Lock()
	defer w.n.mu.Unlock()
	w.message, w.chunk, w.n.wires[w.host] = message, chunk, w
}

// StopListening returns after the last delivery.
func (w *wire) StopListening() {
	w.n.mu.Lock()
	delete(w.n.wires, w.host)
	w.n.mu.Unlock()
	w.direct.StopListening()
	w.listening.Wait()
}

// deliver passes a relayed frame to a host, and reports whether the host accepted it.
func (n *Network) deliver(method byte, host string, from uint64, frame []byte) bool {
	n.mu.RLock()
	w := n.wires[host]
	if w == nil {
		n.mu.RUnlock()
		return false
	}
	w.listening.Add(1)
	n.mu.RUnlock()
	defer w.listening.Done()
	if method == methodChunk {
		return w.chunk(from, frame)
	}
	w.message(from, frame)
	return true
}

// ConnectSnapshot opens a stream on the route in use. It stays there, because the snapshot's own load may change the route.
func (w *wire) ConnectSnapshot(ctx context.Context, node uint64) (peer.Sender, error) {
	if p := w.n.path(node); p != nil {
		if way := p.route.Load(); way.detour() {
			return w.relayed(ctx, p, way, methodChunk), nil
		}
	}
	return w.direct.ConnectSnapshot(ctx, node)
}

func (w *wire) relayed(ctx context.Context, p *path, way *route, method byte) peer.Sender {
	return senderFunc(func(frame []byte) error { return p.sendFrame(ctx, way, method, w.host, frame) })
}

// senderFunc is a stream without resources of its own.
type senderFunc func(frame []byte) error

// Send calls f.
func (f senderFunc) Send(frame []byte) error { return f(frame) }

// Close does nothing.
func (senderFunc) Close() {}

// Connect opens a stream of messages that follows the route.
func (w *wire) Connect(ctx context.Context, node uint64) (peer.Sender, error) {
	s := &messages{w: w, ctx: ctx, node: node, release: func() {}}
	if err := s.connect(); err != nil && !s.outdated() {
		s.Close()
		return nil, err
	}
	return s, nil
}

// messages is a stream of Raft messages. It hides route changes, because dragonboat backs off after an error. One
// goroutine at a time uses it.
type messages struct {
	w    *wire
	ctx  context.Context //nolint:containedctx // bounds the stream's life
	node uint64
	// out is the stream on the route whose use ends with inUse. inUse is nil if the peer had no path.
	out     peer.Sender
	inUse   context.Context //nolint:containedctx // lives as long as the route is in use
	release func()
}

func (s *messages) outdated() bool {
	return (s.inUse == nil || s.inUse.Err() != nil) && s.w.n.path(s.node) != nil
}

func (s *messages) connect() (err error) {
	s.Close()
	p := s.w.n.path(s.node)
	if p == nil {
		s.out, err = s.w.direct.Connect(s.ctx, s.node)
		return err
	}
	way, inUse := p.current()
	// A route change interrupts a dial or a write on a silent link.
	ctx, cancel := context.WithCancel(s.ctx)
	stop := context.AfterFunc(inUse, cancel)
	s.inUse, s.release = inUse, func() {
		stop()
		cancel()
	}
	if way.detour() {
		s.out = s.w.relayed(ctx, p, way, methodMessage)
	} else {
		s.out, err = s.w.direct.Connect(ctx, s.node)
	}
	return err
}

// Send sends a frame. A route change may lose it.
func (s *messages) Send(frame []byte) (err error) {
	if s.out == nil || s.outdated() {
		err = s.connect()
	}
	if err == nil {
		err = s.out.Send(frame)
	}
	if err != nil && !s.outdated() {
		return err
	}
	return nil
}

// Close ends the stream.
func (s *messages) Close() {
	if s.out != nil {
		s.out.Close()
		s.out = nil
	}
	s.release()
}

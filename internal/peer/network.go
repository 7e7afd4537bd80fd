package peer

import (
	"context"
	"time"
)

// Network is the part of a Mesh that a cluster member uses. The methods are those of Mesh.
type Network interface {
	Call(ctx context.Context, node uint64, request []byte) (answer []byte, err error)
	Handle(h func(ctx context.Context, from uint64, request []byte) (answer []byte))
	Reach(node uint64)
	Forget(node uint64)
	ReachedFor(node uint64) (time.Duration, bool)
	HostWire(host string) HostWire
	Close()
}

// HostWire carries the frames of one Raft host over a Network. The methods are those of Wire.
type HostWire interface {
	Listen(message func(from uint64, frame []byte), chunk func(from uint64, frame []byte) bool)
	StopListening()
	Connect(ctx context.Context, node uint64) (Sender, error)
	ConnectSnapshot(ctx context.Context, node uint64) (Sender, error)
}

// Sender is a stream of Raft messages or of a snapshot's chunks.
type Sender interface {
	Send(frame []byte) error
	Close()
}

// HostWire returns Wire as an interface.
func (m *Mesh) HostWire(host string) HostWire { return hostWire{m.Wire(host)} }

type hostWire struct{ *Wire }

// Connect opens a stream of messages.
func (w hostWire) Connect(ctx context.Context, node uint64) (Sender, error) {
	return sender(w.Wire.Connect(ctx, node))
}

// ConnectSnapshot opens a stream for a snapshot.
func (w hostWire) ConnectSnapshot(ctx context.Context, node uint64) (Sender, error) {
	return sender(w.Wire.ConnectSnapshot(ctx, node))
}

// sender avoids a nil pointer in a non-nil interface.
func sender(s Sender, err error) (Sender, error) {
	if err != nil {
		return nil, err
	}
	return s, nil
}

package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// errNoPeers is returned if Raft tries to reach a peer from a host without a Wire.
var errNoPeers = errors.New("this Raft host has no peer transport")

// errClosed is returned for a message that its connection or host will no longer send.
var errClosed = errors.New("the Raft connection is closed")

// noPeers is the transport of a host without a wire.
type noPeers struct{}

var _ raftio.ITransport = noPeers{}

// Name names the transport in dragonboat's log.
func (noPeers) Name() string { return "no-peers" }

// Start does nothing.
func (noPeers) Start() error { return nil }

// Close does nothing.
func (noPeers) Close() error { return nil }

// GetConnection always fails.
func (noPeers) GetConnection(context.Context, string) (raftio.IConnection, error) {
	return nil, errNoPeers
}

// GetSnapshotConnection always fails.
func (noPeers) GetSnapshotConnection(context.Context, string) (raftio.ISnapshotConnection, error) {
	return nil, errNoPeers
}

// Wire carries frames between a host and its peers. raft.Wire specifies the methods.
type Wire interface {
	Listen(message func(from string, frame []byte), chunk func(from string, frame []byte) bool)
	StopListening()
	Connect(ctx context.Context, host string) (Conn, error)
	ConnectSnapshot(ctx context.Context, host string) (Conn, error)
}

// Conn is a stream of frames to one host. raft.WireConn specifies the methods.
type Conn interface {
	Send(frame []byte) error
	Close()
}

// wired is the side of a Transport that dragonboat calls, if the host has a wire.
type wired struct {
	*Transport

	// handle and chunk are dragonboat's handlers of incoming messages and snapshot chunks.
	handle raftio.MessageHandler
	chunk  raftio.ChunkHandler
}

var (
	_ raftio.ITransport          = wired{}
	_ raftio.IConnection         = (*messageConn)(nil)
	_ raftio.ISnapshotConnection = chunkConn{}
)

// Name names the transport in dragonboat's log.
func (wired) Name() string { return "wire" }

// Start starts receiving messages.
func (t wired) Start() error {
	t.cfg.Wire.Listen(t.receive, t.receiveChunk)
	return nil
}

// Close stops receiving messages.
func (t wired) Close() error {
	t.cfg.Wire.StopListening()
	return nil
}

// receive handles a batch of messages. It drops a batch whose source address is not the actual sender, because
// dragonboat trusts that field.
func (t wired) receive(from string, frame []byte) {
	var b raftpb.MessageBatch
	if err := b.Unmarshal(frame); err != nil || b.SourceAddress != from {
		t.cfg.Log.Warn("messages were dropped", slog.String("from", from), slog.String("source", b.SourceAddress), slog.Any("error", err))
		return
	}
	b.Requests = t.room.apply(t.pacing.followers.without(raftpb.Replicate, b.Requests))
	t.followers.note(&b)
	t.probes.note(b.Requests)
	b.Requests = withoutStaleHeartbeats(t.cfg.Inspect(b.Requests))
	t.handle(b)
}

// receiveChunk handles a snapshot chunk, and reports whether it was accepted.
func (t wired) receiveChunk(from string, frame []byte) bool {
	var c raftpb.Chunk
	if err := c.Unmarshal(frame); err != nil {
		t.cfg.Log.Warn("snapshot was refused", slog.String("from", from), slog.Any("error", err))
		return false
	}
	return !t.pacing.followers.load()[c.ShardID] && t.cfg.ReceiveChunk(c, t.chunk)
}

// GetConnection opens a stream of messages.
func (t wired) GetConnection(ctx context.Context, target string) (raftio.IConnection, error) {
	c, err := t.cfg.Wire.Connect(ctx, target)
	if err != nil {
		return nil, err
	}
	return &messageConn{t: t.Transport, out: newOutbox(c, &t.followers), acks: make(acks)}, nil
}

// GetSnapshotConnection opens a stream for one snapshot.
func (t wired) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	c, err := t.cfg.Wire.ConnectSnapshot(ctx, target)
	if err != nil {
		return nil, err
	}
	return chunkConn{c, &t.pacing}, nil
}

// messageConn carries batches of messages. It is used by one goroutine.
type messageConn struct {
	t    *Transport
	out  *outbox
	acks acks
}

// SendMessageBatch sends one batch. An error makes dragonboat close the connection.
func (c *messageConn) SendMessageBatch(b raftpb.MessageBatch) error {
	b.Requests = c.acks.withoutDuplicates(c.t.pacing.withoutMuted(b.Requests))
	if len(b.Requests) == 0 {
		return nil
	}
	if err := c.t.cfg.Durable.await(b.Requests); err != nil {
		return err
	}
	c.t.commitLimits.apply(b.Requests)
	b.Requests = c.t.probes.added(b.Requests)
	return c.out.send(b)
}

// Close drops the unsent entries and ends the stream.
func (c *messageConn) Close() { c.out.close() }

// chunkConn carries the chunks of a snapshot.
type chunkConn struct {
	Conn

	pacing *pacing
}

// SendChunk returns after the other host has accepted the chunk.
func (c chunkConn) SendChunk(part raftpb.Chunk) error {
	frame, err := part.Marshal()
	if err != nil {
		return fmt.Errorf("encode part of snapshot: %w", err)
	}
	err = c.Send(frame)
	if err != nil || part.IsLastChunk() {
		c.pacing.sent(member{part.ShardID, part.ReplicaID}, err)
	}
	return err
}

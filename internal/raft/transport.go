package raft

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// errNoPeers is returned if Raft tries to reach a peer from a host without a Wire.
var errNoPeers = errors.New("this Raft host has no peer transport")

// noPeers is the transport of a host without a wire.
type noPeers struct{}

var (
	_ config.TransportFactory = noPeers{}
	_ raftio.ITransport       = noPeers{}
)

// Create returns the transport itself.
func (noPeers) Create(config.NodeHostConfig, raftio.MessageHandler, raftio.ChunkHandler) raftio.ITransport {
	return noPeers{}
}

// Validate accepts every address.
func (noPeers) Validate(string) bool { return true }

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

// Wire carries frames between a host and its peers: the hosts with the same HostConfig.Name on other nodes. Hosts are
// addressed by NodeHostID.
type Wire interface {
	// Listen passes incoming message batches to message, and snapshot chunks to chunk, which reports whether it accepted
	// the chunk. from is the sender, as established by the handshake.
	Listen(message func(from string, frame []byte), chunk func(from string, frame []byte) bool)
	// StopListening undoes Listen. Neither callback is called after it returns.
	StopListening()
	// Connect opens a stream of messages to a host, and ConnectSnapshot a stream of snapshot chunks. A stream ends with
	// ctx at the latest.
	Connect(ctx context.Context, host string) (WireConn, error)
	ConnectSnapshot(ctx context.Context, host string) (WireConn, error)
}

// WireConn is a stream of frames to one host. Send takes ownership of the frame, and fails once the stream is broken.
// On a snapshot stream it returns after the receiver has accepted the chunk.
type WireConn interface {
	Send(frame []byte) error
	Close()
}

// wired is dragonboat's transport over a wire.
type wired struct {
	wire      Wire
	log       *slog.Logger
	durable   *durableLogs
	pacing    *pacing
	followers *followers
	probes    *probes
	handle    raftio.MessageHandler
	chunk     raftio.ChunkHandler

	commitLimits *commitLimits
	room         *roomFilter
}

var (
	_ config.TransportFactory    = wired{}
	_ raftio.ITransport          = wired{}
	_ raftio.IConnection         = (*messageConn)(nil)
	_ raftio.ISnapshotConnection = chunkConn{}
)

// Create returns the transport of one host.
func (t wired) Create(_ config.NodeHostConfig, h raftio.MessageHandler, c raftio.ChunkHandler) raftio.ITransport {
	t.handle, t.chunk = h, c
	return t
}

// Validate accepts every address.
func (wired) Validate(string) bool { return true }

// Name names the transport in dragonboat's log.
func (wired) Name() string { return "wire" }

// Start starts receiving messages.
func (t wired) Start() error {
	t.wire.Listen(t.receive, t.receiveChunk)
	return nil
}

// Close stops receiving messages.
func (t wired) Close() error {
	t.wire.StopListening()
	return nil
}

// receive handles a batch of messages. It drops a batch whose source address is not the actual sender, because
// dragonboat trusts that field.
func (t wired) receive(from string, frame []byte) {
	var b raftpb.MessageBatch
	if err := b.Unmarshal(frame); err != nil || b.SourceAddress != from {
		t.log.Warn("messages were dropped", slog.String("from", from), slog.String("source", b.SourceAddress), slog.Any("error", err))
		return
	}
	b.Requests = t.room.apply(t.pacing.followers.without(raftpb.Replicate, b.Requests))
	t.handle(b)
}

// receiveChunk handles a snapshot chunk, and reports whether it was accepted.
func (t wired) receiveChunk(from string, frame []byte) bool {
	var c raftpb.Chunk
	if err := c.Unmarshal(frame); err != nil {
		t.log.Warn("snapshot was refused", slog.String("from", from), slog.Any("error", err))
		return false
	}
	return !t.pacing.followers.load()[c.ShardID] && t.chunk(c)
}

// GetConnection opens a stream of messages.
func (t wired) GetConnection(ctx context.Context, target string) (raftio.IConnection, error) {
	c, err := t.wire.Connect(ctx, target)
	if err != nil {
		return nil, err
	}
	return &messageConn{out: newOutbox(c, t.followers), acks: make(acks), durable: t.durable, pacing: t.pacing, probes: t.probes, limits: t.commitLimits}, nil
}

// GetSnapshotConnection opens a stream for one snapshot.
func (t wired) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	c, err := t.wire.ConnectSnapshot(ctx, target)
	if err != nil {
		return nil, err
	}
	return chunkConn{c, t.pacing}, nil
}

// messageConn carries batches of messages. It is used by one goroutine.
type messageConn struct {
	out     *outbox
	acks    acks
	durable *durableLogs
	pacing  *pacing
	probes  *probes
	limits  *commitLimits
}

// SendMessageBatch sends one batch. An error makes dragonboat close the connection.
func (c *messageConn) SendMessageBatch(b raftpb.MessageBatch) error {
	if b.Requests = c.acks.withoutDuplicates(c.pacing.withoutMuted(b.Requests)); len(b.Requests) == 0 {
		return nil
	}
	if err := c.durable.await(b.Requests); err != nil {
		return err
	}
	c.limits.apply(b.Requests)
	b.Requests = c.probes.added(b.Requests)
	return c.out.send(b)
}

// Close drops the unsent entries and ends the stream.
func (c *messageConn) Close() { c.out.close() }

// chunkConn carries the chunks of a snapshot.
type chunkConn struct {
	WireConn

	pacing *pacing
}

// SendChunk returns after the other host has accepted the chunk.
func (c chunkConn) SendChunk(part raftpb.Chunk) error {
	frame, err := part.Marshal()
	if err != nil {
		return fmt.Errorf("encode part of snapshot: %w", err)
	}
	if err = c.Send(frame); err != nil || part.IsLastChunk() {
		c.pacing.sent(member{part.ShardID, part.ReplicaID}, err)
	}
	return err
}

// registryFactory creates dragonboat's address registry. Members are identified by NodeHostID, so that addresses may change.
type registryFactory struct {
	resolve func(nodeHostID string) (string, bool)
	// streams is the number of connections to each host, one per log worker. A worker's messages to a host, for all its
	// shards, can then share a frame.
	streams uint64
}

// Create returns an empty registry.
func (f registryFactory) Create(string, uint64, config.TargetValidator) (raftio.INodeRegistry, error) {
	return &registry{resolve: f.resolve, streams: f.streams, targets: make(map[member]string)}, nil
}

type member struct{ shardID, replicaID uint64 }

// registry maps members to NodeHostIDs, and those to addresses.
type registry struct {
	resolve func(nodeHostID string) (string, bool)
	streams uint64

	mu sync.RWMutex
	// targets is protected by mu.
	targets map[member]string
}

var _ raftio.INodeRegistry = (*registry)(nil)

// Close does nothing.
func (g *registry) Close() error { return nil }

// Add records where a member lives. A member never moves: its first entry stays.
func (g *registry) Add(shardID, replicaID uint64, target string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := member{shardID, replicaID}
	if _, ok := g.targets[m]; !ok {
		g.targets[m] = target
	}
}

// Remove forgets a member.
func (g *registry) Remove(shardID, replicaID uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.targets, member{shardID, replicaID})
}

// RemoveShard forgets a shard's members.
func (g *registry) RemoveShard(shardID uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for m := range g.targets {
		if m.shardID == shardID {
			delete(g.targets, m)
		}
	}
}

// Resolve returns a member's address and the key of the connection that its
// messages share.
func (g *registry) Resolve(shardID, replicaID uint64) (string, string, error) {
	g.mu.RLock()
	target, ok := g.targets[member{shardID, replicaID}]
	g.mu.RUnlock()
	if !ok {
		return "", "", fmt.Errorf("no member %d of shard %d", replicaID, shardID)
	}
	addr, ok := g.resolve(target)
	if !ok {
		return "", "", fmt.Errorf("no address of host %s", target)
	}
	return addr, addr + "-" + strconv.FormatUint(shardID%max(g.streams, 1), 10), nil
}

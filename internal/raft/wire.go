package raft

import (
	"context"
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/raft/transport"
)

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

// transportWire adapts a Wire to package transport. Wire and WireConn stay in this package because package shard has
// released aliases of them.
type transportWire struct{ Wire }

// Connect opens a stream of messages.
func (w transportWire) Connect(ctx context.Context, host string) (transport.Conn, error) {
	return w.Wire.Connect(ctx, host)
}

// ConnectSnapshot opens a stream of snapshot chunks.
func (w transportWire) ConnectSnapshot(ctx context.Context, host string) (transport.Conn, error) {
	return w.Wire.ConnectSnapshot(ctx, host)
}

func (h *Host) newTransport() *transport.Transport {
	cfg := transport.Config{
		Durable: h.durable, FollowerGap: h.followerGap(), AdmitEntries: h.cfg.AdmitEntries,
		Inspect: h.inspect, ReceiveChunk: h.receive, Log: h.cfg.Log,
	}
	if h.cfg.Wire != nil {
		cfg.Wire = transportWire{h.cfg.Wire}
	}
	return transport.New(cfg)
}

// inspect shows incoming messages to the supervisors, and returns those that dragonboat may receive.
func (h *Host) inspect(messages []raftpb.Message) []raftpb.Message {
	h.supervisors.note(messages)
	return slices.DeleteFunc(messages, h.bypassesSnapshot)
}

// bypassesSnapshot reports whether m would give the start of the log to a joining replica without state. Such a message
// is dropped: a shard's initial state, such as a restored backup, is not in the log, so the replica must start from a
// snapshot. Raft rejects later entries by itself, and the leader sends a snapshot once it has compacted its log
// (Replica.CompactFirstEntry).
func (h *Host) bypassesSnapshot(m raftpb.Message) bool {
	if m.Type != raftpb.Replicate || m.LogIndex > 0 {
		return false
	}
	r, joined := h.joining.Load(m.ShardID)
	if !joined {
		return false
	}
	replica, _ := r.(*Replica)
	if replica.Applied() > 0 {
		h.joining.Delete(m.ShardID)
		return false
	}
	return true
}

// Pause stops the growth of some shards' followers, and resumes all others (docs/design/disk-space.md#full-disks). A paused follower
// receives no entries or snapshots, and its leader treats it as down. It still knows its leader, votes and can be elected.
// The shards need not be running yet. The map must not be changed afterwards.
func (h *Host) Pause(shards map[uint64]bool) { h.transport.Pause(shards) }

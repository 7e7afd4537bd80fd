package transport

import (
	"log/slog"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// Config configures a Transport.
type Config struct {
	// Wire carries the frames. It is nil for a host without peers, which gets only injected messages.
	Wire Wire
	// Durable tracks the host's log. The log store must report every save to it.
	Durable *DurableLogs
	// FollowerGap is how long a follower may be silent and still count as responsive.
	FollowerGap time.Duration
	// AdmitEntries, if not nil, decides whether a follower has disk space for a message with size bytes of entries.
	AdmitEntries func(size uint64) bool
	// Inspect sees each batch of incoming messages before dragonboat does, and returns those to deliver. It may overwrite its argument.
	Inspect func(messages []raftpb.Message) []raftpb.Message
	// ReceiveChunk handles an incoming snapshot chunk, and reports whether it was accepted. After the last chunk it must
	// pass the snapshot's receipt to dragonboat's handler, store.
	ReceiveChunk func(chunk raftpb.Chunk, store raftio.ChunkHandler) bool
	// Log receives messages for operators.
	Log *slog.Logger
}

// Transport sends and receives the Raft messages of one host. It is safe for concurrent use.
type Transport struct {
	cfg          Config
	followers    followers
	probes       probes
	pacing       pacing
	commitLimits commitLimits
	room         *roomFilter

	mu sync.Mutex
	// inject is dragonboat's message handler, or nil after StopInjecting. It and the deployment ID are protected by mu.
	inject     raftio.MessageHandler
	deployment uint64
}

var _ config.TransportFactory = (*Transport)(nil)

// member identifies a replica of a shard, by its replica ID or its Raft ID.
type member struct{ shardID, replicaID uint64 }

// New returns a transport, to be passed to dragonboat as the transport factory of one host.
func New(cfg Config) *Transport {
	return &Transport{cfg: cfg, followers: followers{gap: cfg.FollowerGap}, room: newRoomFilter(cfg.AdmitEntries, cfg.Durable)}
}

// Create is called by dragonboat, with its handlers of incoming messages and snapshot chunks.
func (t *Transport) Create(c config.NodeHostConfig, handle raftio.MessageHandler, chunk raftio.ChunkHandler) raftio.ITransport {
	t.mu.Lock()
	t.inject, t.deployment = handle, c.GetDeploymentID()
	t.mu.Unlock()
	if t.cfg.Wire == nil {
		return noPeers{}
	}
	return wired{Transport: t, handle: handle, chunk: chunk}
}

// Validate tells dragonboat that every address is valid.
func (*Transport) Validate(string) bool { return true }

// Inject delivers a locally built message to dragonboat as if a peer had sent it. The message passes no filter.
func (t *Transport) Inject(m raftpb.Message) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.inject != nil {
		t.inject(raftpb.MessageBatch{Requests: []raftpb.Message{m}, DeploymentId: t.deployment, BinVer: raftio.TransportBinVersion})
	}
}

// StopInjecting disables Inject. It must be called before dragonboat is closed.
func (t *Transport) StopInjecting() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inject = nil
}

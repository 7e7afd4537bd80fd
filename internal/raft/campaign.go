package raft

import (
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

const (
	// Campaign makes up to campaignAttempts attempts, campaignPause apart, because dragonboat starts no election while the
	// replica has committed entries to apply.
	campaignPause    = 10 * time.Millisecond
	campaignAttempts = 20
)

// Campaign starts an election now. lost is the replica ID of the leader that the caller believes has failed. Campaign
// does nothing if this replica leads or knows a different leader. It does not wait, and the election fails if this
// replica's log is behind.
//
// It is always safe, because it acts like an election timeout. But it deposes a healthy leader, so the caller needs
// good evidence of the failure.
func (r *Replica) Campaign(lost uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := r.known
	if r.closed || known.Term == 0 || known.ReplicaID == r.replicaID || known.ReplicaID != 0 && known.ReplicaID != lost {
		return
	}
	r.wg.Add(1)
	go r.campaign(known, lost)
}

// campaign tries to start an election until dragonboat reports another leader or term.
func (r *Replica) campaign(known Leader, lost uint64) {
	defer r.wg.Done()
	for range campaignAttempts {
		r.mu.Lock()
		same, changed := !r.closed && r.known == known, r.changed
		r.mu.Unlock()
		if !same {
			return
		}
		// Imitate the message that a leader sends to the target of a leadership transfer.
		r.host.inbox.inject(raftpb.Message{
			Type: raftpb.TimeoutNow, ShardID: r.shardID, To: r.raftID.Load(), From: lost, Term: known.Term,
		})
		r.pause(changed, campaignPause)
	}
}

// inbox wraps dragonboat's transport factory to inspect and filter incoming messages, and to inject local ones.
type inbox struct {
	config.TransportFactory

	// followers, probes and standbys observe the incoming messages.
	followers followers
	probes    probes
	standbys  standbys
	// empty maps shard IDs to the replicas that have joined an existing shard and may have no state yet.
	empty sync.Map
	// receive handles an incoming snapshot chunk. After the last one it passes the snapshot's receipt to dragonboat's
	// handler, store.
	receive func(part raftpb.Chunk, store raftio.ChunkHandler) bool

	mu sync.Mutex
	// handle is dragonboat's message handler, or nil after shut. It and the deployment ID are protected by mu.
	handle     raftio.MessageHandler
	deployment uint64
}

// Create makes the transport.
func (b *inbox) Create(c config.NodeHostConfig, h raftio.MessageHandler, chunk raftio.ChunkHandler) raftio.ITransport {
	b.mu.Lock()
	b.handle, b.deployment = h, c.GetDeploymentID()
	b.mu.Unlock()
	heard := func(batch raftpb.MessageBatch) {
		b.followers.note(&batch)
		b.probes.note(batch.Requests)
		b.standbys.note(batch.Requests)
		batch.Requests = withoutStaleHeartbeats(slices.DeleteFunc(batch.Requests, b.bypassesSnapshot))
		h(batch)
	}
	taken := func(part raftpb.Chunk) bool { return b.receive(part, chunk) }
	return b.TransportFactory.Create(c, heard, taken)
}

// joining registers a replica that has joined an existing shard, and so must start from a snapshot.
func (b *inbox) joining(r *Replica) { b.empty.Store(r.shardID, r) }

// bypassesSnapshot reports whether m would give the start of the log to a joining replica without state. Such a message
// is dropped: a shard's initial state, such as a restored backup, is not in the log, so the replica must start from a
// snapshot. Raft rejects later entries by itself, and the leader sends a snapshot once it has compacted its log
// (Replica.CutLog).
func (b *inbox) bypassesSnapshot(m raftpb.Message) bool {
	if m.Type != raftpb.Replicate || m.LogIndex > 0 {
		return false
	}
	r, joined := b.empty.Load(m.ShardID)
	if !joined {
		return false
	}
	replica, _ := r.(*Replica)
	if replica.Applied() > 0 {
		b.empty.Delete(m.ShardID)
		return false
	}
	return true
}

// inject delivers a locally built message to dragonboat as if a peer had sent it.
func (b *inbox) inject(m raftpb.Message) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.handle != nil {
		b.handle(raftpb.MessageBatch{
			Requests: []raftpb.Message{m}, DeploymentId: b.deployment, BinVer: raftio.TransportBinVersion,
		})
	}
}

// shut disables inject. It must be called before dragonboat is closed.
func (b *inbox) shut() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.handle = nil
}

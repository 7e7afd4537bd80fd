package remote

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// Leaders finds the leaders of data shards on other nodes.
type Leaders struct {
	// Mesh reaches the nodes.
	Mesh Mesh
	// Shard returns this node's replica of a data shard, or nil.
	Shard func(id uint64) *shard.Data
	// NodeOf returns the node that a replica of a shard is on, 0 if none is known.
	NodeOf func(shardID, replicaID uint64) uint64

	forwarder forwarder
}

var _ leader.Leaders = (*Leaders)(nil)

// Applied returns the log index up to which a node has applied a shard. A node that responds is available to take over its
// leadership.
func (l *Leaders) Applied(ctx context.Context, node, shardID uint64) (index uint64, err error) {
	r, err := ask(ctx, l.Mesh, node, binary.AppendUvarint([]byte{methodApplied}, shardID))
	if err != nil {
		return 0, err
	}
	index = r.uvarint()
	return index, r.done()
}

// Fingerprint calls shard.Data.Fingerprint on another node's replica.
func (l *Leaders) Fingerprint(ctx context.Context, node, shardID uint64, rev, floor int64) (f shard.Fingerprint, err error) {
	request := binary.AppendUvarint([]byte{methodFingerprint}, shardID)
	r, err := ask(ctx, l.Mesh, node, binary.AppendVarint(binary.AppendVarint(request, rev), floor))
	if err != nil {
		return f, err
	}
	f = shard.Fingerprint{Rev: r.varint(), Floor: r.varint(), Sum: uint32(r.uvarint())}
	return f, r.done()
}

// Leader returns the leader of a shard on another node as this node's replica knows
// it, nil if there is none.
func (l *Leaders) Leader(shardID uint64) leader.Leader {
	d := l.Shard(shardID)
	if d == nil {
		return nil
	}
	known, over := d.Replica().LeaderOfTerm()
	if known.ReplicaID == 0 || known.ReplicaID == d.Replica().ReplicaID() {
		return nil
	}
	node := l.NodeOf(shardID, known.ReplicaID)
	if node == 0 {
		return nil
	}
	found := &remoteLeader{shardCalls: shardCalls{client: client{mesh: l.Mesh, node: node, over: over}, shardID: shardID}, data: d}
	found.forwarder = &l.forwarder
	return found
}

// At returns the node that leads a shard, 0 if it is not known or is this one.
func (l *Leaders) At(shardID uint64) (node uint64) {
	d := l.Shard(shardID)
	if d == nil {
		return 0
	}
	known := d.Replica().Leader()
	if known.ReplicaID == 0 || known.ReplicaID == d.Replica().ReplicaID() {
		return 0
	}
	return l.NodeOf(shardID, known.ReplicaID)
}

// CloseRevision has a node close a revision for all keys of shards that it leads.
func (l *Leaders) CloseRevision(ctx context.Context, node uint64, rev int64, shards []uint64) (map[uint64]uint64, error) {
	request := binary.AppendVarint([]byte{methodCloseRevisions}, rev)
	request = binary.AppendUvarint(request, uint64(len(shards)))
	for _, id := range shards {
		request = binary.AppendUvarint(request, id)
	}
	r, err := ask(ctx, l.Mesh, node, request)
	if err != nil {
		return nil, err
	}
	indexes := make(map[uint64]uint64)
	for range r.count(2) {
		id := r.uvarint()
		indexes[id] = r.uvarint()
	}
	return indexes, r.done()
}

// shardCalls makes the calls of a data shard whose responses carry their results.
type shardCalls struct {
	client
	shardID uint64
}

// remoteLeader is one shard's leader on another node, for a node with a replica.
type remoteLeader struct {
	shardCalls
	// data is this node's replica.
	data *shard.Data
	// forwarder is nil if each command must travel alone.
	forwarder *forwarder
}

// call makes one call of a method of the shard.
func (l *shardCalls) call(ctx context.Context, repeatable bool, method byte, args func(dst []byte) []byte) (reader, error) {
	request := binary.AppendUvarint([]byte{method}, l.shardID)
	if args != nil {
		request = args(request)
	}
	return l.roundTrip(ctx, repeatable, request)
}

// Finish calls the leader's Finish.
func (l *shardCalls) Finish(ctx context.Context, list []commit.Finish) error {
	_, err := l.call(ctx, true, methodFinish, func(dst []byte) []byte { return commit.AppendFinishes(dst, list) })
	return err
}

// Abort calls the leader's Abort.
func (l *shardCalls) Abort(ctx context.Context, id commit.ID) (commit.Outcome, error) {
	return l.outcome(ctx, methodAbort, id)
}

// ResolveTransaction calls the leader's ResolveTransaction.
func (l *shardCalls) ResolveTransaction(ctx context.Context, id commit.ID) (commit.Outcome, error) {
	return l.outcome(ctx, methodResolveTransaction, id)
}

// outcome asks what became of a transaction.
func (l *shardCalls) outcome(ctx context.Context, method byte, id commit.ID) (out commit.Outcome, err error) {
	r, err := l.call(ctx, true, method, func(dst []byte) []byte { return commit.AppendIDs(dst, id) })
	if err != nil {
		return out, err
	}
	out.Rev = r.varint()
	return out, r.done()
}

// Open asks a node whether it still coordinates a transaction.
func (l *Leaders) Open(ctx context.Context, id commit.ID) bool {
	r, err := ask(ctx, l.Mesh, id.Node, commit.AppendIDs([]byte{methodOpen}, id))
	return err == nil && r.bool() && r.done() == nil
}

// forward hands a command of this node to the leader.
func (l *remoteLeader) forward(ctx context.Context, s shard.Command) error {
	_, err := l.call(ctx, false, methodForward, s.Append)
	return err
}

// index makes an idempotent call whose result is a log index.
func (l *shardCalls) index(ctx context.Context, method byte, args func([]byte) []byte) (uint64, error) {
	r, err := l.call(ctx, true, method, args)
	if err != nil {
		return 0, err
	}
	index := r.uvarint()
	return index, r.done()
}

// Confirm confirms the leadership with a read barrier.
func (l *shardCalls) Confirm(ctx context.Context) (index uint64, err error) {
	return l.index(ctx, methodConfirm, nil)
}

// CommitBound confirms the leadership without waiting for apply.
func (l *remoteLeader) CommitBound(ctx context.Context) (index uint64, err error) {
	return l.index(ctx, methodCommitBound, nil)
}

// CloseRevision calls the leader's CloseRevision.
func (l *shardCalls) CloseRevision(ctx context.Context, rev int64, reads []keys.Span) (index uint64, err error) {
	return l.index(ctx, methodCloseRevision, func(dst []byte) []byte {
		return appendSpans(binary.AppendVarint(dst, rev), reads)
	})
}

// Raise raises the shard's auth epoch barrier.
func (l *shardCalls) Raise(ctx context.Context, f shard.AuthBarrier) (index uint64, err error) {
	return l.index(ctx, methodRaise, func(dst []byte) []byte {
		return appendBool(binary.AppendUvarint(dst, f.Epoch), f.Closed)
	})
}

// CompactTo makes the shard take over a compaction.
func (l *shardCalls) CompactTo(ctx context.Context, rev int64) error {
	_, err := l.call(ctx, true, methodCompactTo, func(dst []byte) []byte { return binary.AppendVarint(dst, rev) })
	return err
}

// Renew renews a lease.
func (l *shardCalls) Renew(ctx context.Context, epoch shard.AuthEpoch, id int64) (ttl int64, err error) {
	r, err := l.call(ctx, true, methodRenew, func(dst []byte) []byte { return appendEpoch(binary.AppendVarint(dst, id), epoch) })
	if err != nil {
		return 0, err
	}
	ttl = r.varint()
	return ttl, r.done()
}

// RenewAhead renews a lease, without a read barrier.
func (l *shardCalls) RenewAhead(ctx context.Context, epoch shard.AuthEpoch, id int64) (a shard.Ahead, err error) {
	r, err := l.call(ctx, true, methodRenewAhead, func(dst []byte) []byte { return appendEpoch(binary.AppendVarint(dst, id), epoch) })
	if err != nil {
		return a, err
	}
	a.TTL = r.varint()
	a.Term, a.Number = r.uvarint(), r.uvarint()
	return a, r.done()
}

// TimeToLive returns a lease's record and remaining time.
func (l *shardCalls) TimeToLive(ctx context.Context, epoch shard.AuthEpoch, id int64, attached bool) (life shard.LeaseLife, found bool, err error) {
	r, err := l.call(ctx, true, methodTimeToLive, func(dst []byte) []byte {
		return appendEpoch(appendBool(binary.AppendVarint(dst, id), attached), epoch)
	})
	if err != nil || len(r.rest) == 0 {
		return life, false, err
	}
	life = cutLife(&r)
	return life, true, r.done()
}

// AwaitEnded waits for the end of a lease.
func (l *shardCalls) AwaitEnded(ctx context.Context, id int64) error {
	_, err := l.call(ctx, true, methodAwaitEnded, func(dst []byte) []byte { return binary.AppendVarint(dst, id) })
	return err
}

// Register records at a lease's owning shard that another shard may have keys attached to it.
func (l *shardCalls) Register(ctx context.Context, id int64, shardID uint64) (incarnation uint64, err error) {
	r, err := l.call(ctx, true, methodRegister, func(dst []byte) []byte {
		return binary.AppendUvarint(binary.AppendVarint(dst, id), shardID)
	})
	if err != nil {
		return 0, err
	}
	incarnation = r.uvarint()
	return incarnation, r.done()
}

// Drop deletes the keys of leases whose end is decided. It is idempotent.
func (l *shardCalls) Drop(ctx context.Context, ended []lease.Ref) error {
	_, err := l.call(ctx, true, methodDrop, func(dst []byte) []byte { return appendRefs(dst, ended) })
	return err
}

// ReleaseLeases has the shard forget idle leases.
func (l *shardCalls) ReleaseLeases(ctx context.Context, refs []lease.Ref) ([]lease.Ref, error) {
	r, err := l.call(ctx, true, methodReleaseLeases, func(dst []byte) []byte { return appendRefs(dst, refs) })
	if err != nil {
		return nil, err
	}
	released := cutRefs(&r)
	return released, r.done()
}

func appendRefs(dst []byte, refs []lease.Ref) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(refs)))
	for _, ref := range refs {
		dst = binary.AppendUvarint(binary.AppendVarint(dst, ref.ID), ref.Incarnation)
	}
	return dst
}

func cutRefs(r *reader) []lease.Ref {
	return list(r, r.count(2), func() lease.Ref { return lease.Ref{ID: r.varint(), Incarnation: r.uvarint()} })
}

func appendLife(dst []byte, l *shard.LeaseLife) []byte {
	dst = binary.AppendVarint(binary.AppendVarint(dst, l.ID), l.TTL)
	dst = binary.AppendVarint(binary.AppendUvarint(dst, l.Incarnation), int64(l.Checkpoint))
	dst = binary.AppendVarint(appendBool(dst, l.Ending), int64(l.Remaining))
	// A count of 0 means that the keys were not requested, and 1 that there are none.
	count := uint64(0)
	if l.Keys != nil {
		count = uint64(len(l.Keys)) + 1
	}
	dst = binary.AppendUvarint(dst, count)
	for _, k := range l.Keys {
		dst = appendBytes(dst, k)
	}
	dst = binary.AppendUvarint(dst, uint64(len(l.RegisteredShards)))
	for _, h := range l.RegisteredShards {
		dst = binary.AppendUvarint(dst, h)
	}
	return binary.AppendUvarint(binary.AppendUvarint(dst, l.Term), l.Unregistered)
}

func cutLife(r *reader) (l shard.LeaseLife) {
	l.ID, l.TTL = r.varint(), r.varint()
	l.Incarnation, l.Checkpoint = r.uvarint(), time.Duration(r.varint())
	l.Ending, l.Remaining = r.bool(), time.Duration(r.varint())
	if n := r.uvarint(); n > 0 {
		l.Keys = list(r, r.atMost(n-1, 1), r.bytes)
	}
	if n := r.count(1); n > 0 {
		l.RegisteredShards = list(r, n, r.uvarint)
	}
	l.Term, l.Unregistered = r.uvarint(), r.uvarint()
	return l
}

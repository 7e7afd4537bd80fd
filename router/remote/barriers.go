package remote

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/shard"
)

// logIndex describes a response that is a log index.
func logIndex(w *peercall.Wire, index *uint64) { w.Uint(index) }

var confirmMethod = declareForLeader(17, "Confirm", peercall.Nothing, logIndex,
	func(ctx context.Context, l leader.Leader, _ peercall.None) (uint64, error) { return l.Confirm(ctx) })

// Confirm confirms the leadership with a read barrier.
func (l *shardCalls) Confirm(ctx context.Context) (index uint64, err error) {
	return l.ask(ctx, confirmMethod, peercall.None{})
}

var commitBoundMethod = declareForLeader(70, "CommitBound", peercall.Nothing, logIndex,
	func(ctx context.Context, l leader.Leader, _ peercall.None) (uint64, error) { return l.CommitBound(ctx) })

// CommitBound confirms the leadership without waiting for apply.
func (l *remoteLeader) CommitBound(ctx context.Context) (index uint64, err error) {
	return l.ask(ctx, commitBoundMethod, peercall.None{})
}

// closing asks a leader to close a revision for some spans, or for all keys if reads is nil.
type closing struct {
	rev   int64
	reads []keys.Span
}

func closingFields(w *peercall.Wire, c *closing) {
	w.Int(&c.rev)
	w.NullableList(&c.reads, func(w *peercall.Wire, s *keys.Span) {
		w.Bytes(&s.Start)
		w.Bytes(&s.End)
	})
}

var closeRevisionMethod = declareForLeader(18, "CloseRevision", closingFields, logIndex,
	func(ctx context.Context, l leader.Leader, c closing) (uint64, error) {
		return l.CloseRevision(ctx, c.rev, c.reads)
	})

// CloseRevision calls the leader's CloseRevision.
func (l *shardCalls) CloseRevision(ctx context.Context, rev int64, reads []keys.Span) (index uint64, err error) {
	return l.ask(ctx, closeRevisionMethod, closing{rev, reads})
}

func authBarrierFields(w *peercall.Wire, b *shard.AuthBarrier) {
	w.Uint(&b.Epoch)
	w.Bool(&b.Closed)
}

var raiseMethod = declareForLeader(19, "Raise", authBarrierFields, logIndex,
	func(ctx context.Context, l leader.Leader, b shard.AuthBarrier) (uint64, error) {
		return l.Raise(ctx, b)
	})

// Raise raises the shard's auth epoch barrier.
func (l *shardCalls) Raise(ctx context.Context, b shard.AuthBarrier) (index uint64, err error) {
	return l.ask(ctx, raiseMethod, b)
}

var compactToMethod = declareForLeader(20, "CompactTo", (*peercall.Wire).Int[int64], peercall.Nothing,
	func(ctx context.Context, l leader.Leader, rev int64) (peercall.None, error) {
		return peercall.None{}, l.CompactTo(ctx, rev)
	})

// CompactTo makes the shard take over a compaction.
func (l *shardCalls) CompactTo(ctx context.Context, rev int64) error {
	_, err := l.ask(ctx, compactToMethod, rev)
	return err
}

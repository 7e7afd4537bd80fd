package remote

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// applied returns the applied index of a local replica, unless this node must not take over leadership.
func (s *Server) applied(ctx context.Context, r *reader) ([]byte, error) {
	id := r.uvarint()
	if err := r.done(); err != nil {
		return nil, err
	}
	replica := s.SystemLog
	if d := s.shard(id); d != nil {
		replica = d.Replica()
	} else if id != shardmap.SystemShard {
		replica = nil
	}
	switch {
	case replica == nil:
		return nil, raft.ErrNotLeader
	case s.Unfit != nil && s.Unfit():
		return nil, raft.ErrStopped
	}
	return binary.AppendUvarint([]byte{codeOK}, replica.AppliedInTerm(ctx)), nil
}

// open reports whether this node coordinates a transaction.
func (s *Server) open(_ context.Context, r *reader) ([]byte, error) {
	id, err := r.txn()
	switch {
	case err != nil:
		return nil, err
	case s.Open == nil:
		return nil, raft.ErrStopped
	}
	return appendBool([]byte{codeOK}, s.Open(id)), nil
}

// closeRevisions closes a revision for all keys of several shards that this node leads, concurrently. It omits the shards that
// take more than twice as long as the first, so that they delay no other. The caller asks for those separately.
func (s *Server) closeRevisions(ctx context.Context, r *reader) ([]byte, error) {
	rev := r.varint()
	var wanted []*shard.Data
	for range r.count(1) {
		if d := s.shard(r.uvarint()); d != nil {
			wanted = append(wanted, d)
		}
	}
	if err := r.done(); err != nil {
		return nil, err
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type closed struct {
		id, index uint64
		err       error
	}
	answers := make(chan closed, len(wanted))
	asking.Go(func() {
		shard.CloseRevisionOnEach(ctx, rev, wanted, func(d *shard.Data, index uint64, err error) {
			answers <- closed{d.Replica().ShardID(), index, err}
		})
	})
	var rest []byte
	count := uint64(0)
	began := time.Now()
	late := time.NewTimer(forEver)
	defer late.Stop()
	for range wanted {
		select {
		case p := <-answers:
			if p.err != nil {
				continue
			}
			rest = binary.AppendUvarint(binary.AppendUvarint(rest, p.id), p.index)
			count++
			if count == 1 {
				late.Reset(max(time.Since(began), closeRevisionsLate))
			}
			continue
		case <-late.C:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		break
	}
	return append(binary.AppendUvarint([]byte{codeOK}, count), rest...), nil
}

const (
	// closeRevisionsLate is the minimum wait for other shards after the first has closed the revision.
	closeRevisionsLate = 5 * time.Millisecond
	// forEver is longer than any call lasts.
	forEver = time.Hour
)

// serveData serves a method of a data shard. A leader that does not serve yet delays the call, because the caller would
// only retry it.
func (s *Server) serveData(ctx context.Context, m *method, r *reader) ([]byte, error) {
	d := s.shard(r.uvarint())
	if d == nil {
		return nil, raft.ErrNotLeader
	}
	run := m.data(d, r)
	if err := r.done(); err != nil {
		return nil, err
	}
	if !m.anyReplica {
		if err := d.Replica().AwaitBegun(ctx); err != nil {
			return nil, err
		}
	}
	return run(ctx, []byte{codeOK})
}

func serveForward(d *shard.Data, r *reader) action {
	sent, err := shard.CutCommand(r.rest)
	r.rest = nil
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		if err != nil {
			return nil, err
		}
		return dst, failureOf(d.Write(ctx, []shard.Command{sent}, shard.MayWait)[0])
	}
}

func serveCommitBound(d *shard.Data, _ *reader) action {
	return indexed(d.CommitBound)
}

func serveFingerprint(d *shard.Data, r *reader) action {
	rev, floor := r.varint(), r.varint()
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		f, err := d.Fingerprint(ctx, rev, floor)
		dst = binary.AppendVarint(binary.AppendVarint(dst, f.Rev), f.Floor)
		return binary.AppendUvarint(dst, uint64(f.Sum)), err
	}
}

func serveConfirm(d leader.Leader, _ *reader) action {
	return indexed(d.Confirm)
}

func serveCloseRevision(d leader.Leader, r *reader) action {
	rev, reads := r.varint(), r.spans()
	return indexed(func(ctx context.Context) (uint64, error) { return d.CloseRevision(ctx, rev, reads) })
}

func serveRaise(d leader.Leader, r *reader) action {
	f := shard.AuthBarrier{Epoch: r.uvarint(), Closed: r.bool()}
	return indexed(func(ctx context.Context) (uint64, error) { return d.Raise(ctx, f) })
}

func serveCompactTo(d leader.Leader, r *reader) action {
	rev := r.varint()
	return func(ctx context.Context, dst []byte) ([]byte, error) { return dst, d.CompactTo(ctx, rev) }
}

func serveRenew(d leader.Leader, r *reader) action {
	id, epoch := r.varint(), r.epoch()
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		ttl, err := d.Renew(ctx, epoch, id)
		return binary.AppendVarint(dst, ttl), err
	}
}

func serveRenewAhead(d leader.Leader, r *reader) action {
	id, epoch := r.varint(), r.epoch()
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		a, err := d.RenewAhead(ctx, epoch, id)
		return binary.AppendUvarint(binary.AppendUvarint(binary.AppendVarint(dst, a.TTL), a.Term), a.Number), err
	}
}

func serveTimeToLive(d leader.Leader, r *reader) action {
	id, attached, epoch := r.varint(), r.bool(), r.epoch()
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		life, found, err := d.TimeToLive(ctx, epoch, id, attached)
		if err != nil || !found {
			return dst, err
		}
		return appendLife(dst, &life), nil
	}
}

func serveAwaitEnded(d leader.Leader, r *reader) action {
	id := r.varint()
	return func(ctx context.Context, dst []byte) ([]byte, error) { return dst, d.AwaitEnded(ctx, id) }
}

func serveRegister(d leader.Leader, r *reader) action {
	id, shardID := r.varint(), r.uvarint()
	return indexed(func(ctx context.Context) (uint64, error) { return d.Register(ctx, id, shardID) })
}

func serveFinish(d leader.Leader, r *reader) action {
	list, err := commit.DecodeFinishes(r.rest)
	r.rest = nil
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		if err != nil {
			return nil, err
		}
		return dst, d.Finish(ctx, list)
	}
}

func serveAbort(d leader.Leader, r *reader) action {
	return outcome(r, d.Abort)
}

func serveResolveTransaction(d leader.Leader, r *reader) action {
	return outcome(r, d.ResolveTransaction)
}

func serveReleaseLeases(d leader.Leader, r *reader) action {
	refs := cutRefs(r)
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		released, err := d.ReleaseLeases(ctx, refs)
		return appendRefs(dst, released), err
	}
}

func serveDrop(d leader.Leader, r *reader) action {
	ended := cutRefs(r)
	return func(ctx context.Context, dst []byte) ([]byte, error) { return dst, d.Drop(ctx, ended) }
}

// indexed returns an action whose result is one unsigned number.
func indexed(fn func(context.Context) (uint64, error)) action {
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		v, err := fn(ctx)
		return binary.AppendUvarint(dst, v), err
	}
}

// outcome returns an action whose result is the outcome of a transaction.
func outcome(r *reader, fn func(context.Context, commit.ID) (commit.Outcome, error)) action {
	id, malformed := r.txn()
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		if malformed != nil {
			return nil, malformed
		}
		out, err := fn(ctx, id)
		return binary.AppendVarint(dst, out.Rev), err
	}
}

package router

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/provider"
)

// See docs/design/revisions.md#serializable-reads.

// openResolved opens a serializable view at a revision that all its shards have resolved. It returns nil without an
// error if no such revision is suitable, and the caller must then ask the oracle.
func (r *routing) openResolved(ctx context.Context, reads []reading, f freshness) (*view, error) {
	rev := max(f.rev, f.atLeast)
	floor := rev
	for _, read := range reads {
		if d := read.d.replica(); d == nil {
			// Read no earlier than the cluster's compaction revision, which a provider may have applied since its last response.
			floor = max(rev, r.system.State().Order.Compacted)
		} else if err := d.recovered(ctx); err != nil {
			return nil, err
		}
	}
	if rev > r.shown.Load() && rev > r.PeekRevision() {
		return nil, nil
	}
	known, began := max(r.shown.Load(), floor), time.Now()
	resolved, err := r.resolveAll(ctx, reads, known)
	if err == nil && r.partial() && time.Since(began) >= r.election {
		// Other shards may have lost their providers meanwhile. Find new ones concurrently, because the read visits them in turn.
		resolved, err = r.resolveAll(ctx, reads, resolved)
	}
	compacted := r.system.State().Order.Compacted
	switch {
	case err != nil:
		return nil, err
	case f.rev > 0 && f.rev < compacted:
		return nil, mvcc.ErrCompacted
	case rev > resolved:
		return nil, raft.ErrTimeout
	}
	l, err := r.open(ctx, reads, resolved, compacted)
	if errors.Is(err, errMoved) {
		return nil, nil // one shard has compacted beyond another's resolved revision
	}
	return l, err
}

// resolveAll returns a revision at which all reads can be opened. That is at least rev, unless a shard is down.
func (r *routing) resolveAll(ctx context.Context, reads []reading, rev int64) (int64, error) {
	resolved := make([]int64, len(reads))
	var g errgroup.Group
	for i, read := range reads {
		if d := read.d.replica(); d != nil {
			if d.Resolved() < rev {
				d.ResolveWithin(r.published)
			}
			resolved[i] = d.ResolvedOf(read.spans...)
			if resolved[i] >= rev {
				continue
			}
		}
		g.Go(func() (err error) {
			resolved[i], err = read.d.resolveFor(ctx, read.spans, rev)
			return err
		})
	}
	err := g.Wait()
	return slices.Min(resolved), err
}

// unlessDown runs wait, and abandons it if the shard is down: the replica has known no leader for a third of the request
// timeout. The time that wait takes does not count, so a slow shard is not down.
func (s *localShard) unlessDown(ctx context.Context, wait func(context.Context) error) (down bool, err error) {
	limit := s.r.timeout / 3
	passed := false
	err = whileLed(ctx, s, func(dataShard) bool { return s.LeaderlessFor() < limit }, func(ctx context.Context) error {
		err := wait(ctx)
		passed = err == nil
		return err
	})
	return err == nil && !passed, err
}

func (s *localShard) resolveFor(ctx context.Context, spans []keys.Span, rev int64) (int64, error) {
	down, err := s.unlessDown(ctx, func(ctx context.Context) error {
		if s.Resolved() < rev {
			if err := s.r.closeRevision(ctx, s, rev, spans); err != nil {
				return err
			}
		}
		return s.Data.AwaitKeyLocks(ctx, func() bool { return s.HeldFrom(spans...) >= rev })
	})
	if !down {
		return rev, err
	}
	if idle := s.r.idleBefore[s.ShardID()]; s.Resolved() >= idle.After {
		s.Resolve(idle.Through)
	}
	return s.ResolvedOf(spans...), nil
}

// resolveFor asks a provider even if s has resolved rev, because the provider that reported that may have failed.
func (s *remoteShard) resolveFor(ctx context.Context, spans []keys.Span, rev int64) (int64, error) {
	if s.Resolved() < rev {
		closed := false
		err := whileLed(ctx, s, dataShard.led, func(ctx context.Context) error {
			err := s.r.closeRevision(ctx, s, rev, spans)
			closed = err == nil
			return err
		})
		if closed || err != nil {
			return rev, err
		}
	}
	raiseTo(&s.r.shown, rev) // the query carries it to the provider
	return s.readable(ctx, spans)
}

// readable returns the revision at which a provider serves a serializable read of spans. It sends a transaction that
// names them only in the branch that does not run.
func (s *remoteShard) readable(ctx context.Context, spans []keys.Span) (int64, error) {
	txn := new(pb.TxnRequest)
	for _, span := range spans {
		count := &pb.RangeRequest{Key: span.Start, RangeEnd: span.RangeEnd(), CountOnly: true}
		txn.Failure = append(txn.Failure, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: count}})
	}
	resp, err := s.read(ctx, readRequest{txn: txn}, provider.Read_FRESHNESS_SERIALIZABLE)
	if err != nil {
		return 0, err
	}
	return resp.GetHeader().GetRevision(), nil
}

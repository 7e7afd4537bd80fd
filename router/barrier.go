package router

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/share"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/shard"
)

// barriers coalesces this node's concurrent read barriers for one shard. The fields confirm and closing are used only if
// the leader is remote, because a local leader coalesces requests itself.
type barriers struct {
	confirm share.Share[struct{}, struct{}]
	closing share.Share[closeRequest, struct{}]
	// newest coalesces calls of closeNewest, for both local and remote leaders.
	newest share.Share[spans, closedNewest]
	// bound coalesces requests for the log index up to which a scoped read barrier must check the log (CommitBound).
	bound share.Share[struct{}, uint64]
}

// closeRequest asks a leader to close a revision for some keys.
type closeRequest struct {
	rev   int64
	reads spans
}

// spans is the union of the key ranges that some coalesced requests read. The zero value means all keys.
type spans struct {
	of []keys.Span
	// joined is set once the slice of spans is a private copy, which is safe to append to.
	joined bool
}

// with returns the union of s and other.
func (s spans) with(other spans) spans {
	if s.of == nil || other.of == nil {
		return spans{}
	}
	if !s.joined {
		s = spans{slices.Clone(s.of), true}
	}
	s.of = append(s.of, other.of...)
	return s
}

// closedNewest is the shared result of closing the oracle's newest revision on a shard.
type closedNewest struct {
	now raft.Block
	// begun lets each coalesced caller wait for only the in-flight writes to its own keys. It is nil unless this node leads.
	begun *raft.ClosedRevision
}

func newBarriers(r *Router, d dataShard) *barriers {
	p := &barriers{}
	p.confirm.Go, p.closing.Go, p.newest.Go = r.background, r.background, r.background
	p.confirm.Join = share.Same[struct{}]
	p.confirm.Ask = func(ctx context.Context, _ struct{}) (none struct{}, err error) { return none, r.confirmOnce(ctx, d) }
	p.closing.Join = func(a, b closeRequest) closeRequest { return closeRequest{max(a.rev, b.rev), a.reads.with(b.reads)} }
	p.closing.Ask = func(ctx context.Context, q closeRequest) (none struct{}, err error) {
		return none, r.closeOnce(ctx, d, q)
	}
	p.newest.Join = spans.with
	p.newest.Ask = func(ctx context.Context, q spans) (closedNewest, error) { return r.closeNewestOnce(ctx, d, q.of) }
	p.bound.Go, p.bound.Join = r.background, share.Same[struct{}]
	p.bound.Ask = func(ctx context.Context, _ struct{}) (uint64, error) { return commitBound(ctx, d) }
	return p
}

// sharedBarriers returns the coalesced barriers of d, or nil if this node leads d or has no peers.
func (r *Router) sharedBarriers(d dataShard) *barriers {
	if r.leaders == nil || d.Serving() != 0 {
		return nil
	}
	return d.barriers()
}

// confirm passes a read barrier: afterwards, this node's state of d has every write acknowledged before the call.
func (r *Router) confirm(ctx context.Context, d dataShard) error {
	p := r.sharedBarriers(d)
	if p == nil {
		return r.confirmOnce(ctx, d)
	}
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	_, err := p.confirm.Get(ctx, struct{}{})
	return err
}

// confirmAll passes a read barrier on every shard.
func (r *routing) confirmAll(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, d := range r.shards {
		g.Go(func() error { return r.confirm(ctx, d) })
	}
	return g.Wait()
}

func (r *Router) confirmOnce(ctx context.Context, d dataShard) error {
	return d.upTo(ctx, func(ctx context.Context, l leader.Leader) (uint64, error) { return l.Confirm(ctx) })
}

// closeRevision closes an allocated revision for the keys in reads, and waits until this node's state of d has all
// their changes up to it. Nil reads mean all keys, and then d's resolved revision rises too.
func (r *Router) closeRevision(ctx context.Context, d dataShard, rev int64, reads []keys.Span) error {
	if reads == nil && d.Resolved() >= rev {
		return nil
	}
	return r.closeAtLeader(ctx, d, rev, reads)
}

// closeAtLeader has the leader close rev for the keys in reads, even if rev is known to be closed, and waits for d to catch up.
func (r *Router) closeAtLeader(ctx context.Context, d dataShard, rev int64, reads []keys.Span) (err error) {
	q := closeRequest{rev, spans{of: reads}}
	if p := r.sharedBarriers(d); p == nil {
		err = r.closeOnce(ctx, d, q)
	} else {
		ctx, cancel := r.bounded(ctx)
		defer cancel()
		_, err = p.closing.Get(ctx, q)
	}
	if err == nil && reads == nil {
		d.Resolve(rev)
	}
	return err
}

func (r *Router) closeOnce(ctx context.Context, d dataShard, q closeRequest) error {
	return d.upTo(ctx, func(ctx context.Context, l leader.Leader) (uint64, error) {
		return l.CloseRevision(ctx, q.rev, q.reads.of)
	})
}

// newestRevision gets the newest allocated revision from the oracle. Concurrent calls to a remote oracle are coalesced.
func (r *Router) newestRevision(ctx context.Context) (raft.Block, error) {
	if r.order.IsOracle() {
		return r.order.Newest(ctx)
	}
	return r.newest.Get(ctx, struct{}{})
}

// closeNewest gets the oracle's newest revision and closes it for the keys of a read. Concurrent calls share both steps.
func (r *Router) closeNewest(ctx context.Context, read reading) (raft.Block, error) {
	n, err := read.d.barriers().newest.Get(ctx, spans{of: read.spans})
	if err != nil || n.begun == nil {
		return n.now, err
	}
	// Wait only for writes to this caller's keys.
	if _, err = n.begun.Of(ctx, read.spans); errors.Is(err, raft.ErrNotLeader) {
		err = errMoved
	}
	return n.now, err
}

func (r *Router) closeNewestOnce(ctx context.Context, d dataShard, reads []keys.Span) (n closedNewest, err error) {
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	if n.now, err = r.newestRevision(ctx); err != nil || r.resolveQuiet(d, n.now) {
		return n, err
	}
	err = d.upTo(ctx, func(ctx context.Context, l leader.Leader) (index uint64, err error) {
		if here, ok := l.(*shard.Data); ok {
			n.begun, err = here.BeginCloseRevision(ctx, n.now.Newest)
			return 0, err
		}
		n.begun = nil
		return l.CloseRevision(ctx, n.now.Newest, reads)
	})
	return n, err
}

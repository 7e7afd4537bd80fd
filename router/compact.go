package router

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router/leader"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/shard"
)

// Compact drops history below a revision. With req.Physical it also waits for the physical compaction.
func (r *Router) Compact(ctx context.Context, req *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	resp, err := routed(ctx, r, req, (*routing).tryCompact)
	if err != nil || !req.Physical {
		return resp, err
	}
	if err := r.CompactTo(ctx, req.Revision); err != nil {
		return nil, err
	}
	return resp, r.reroute(ctx, func(rt *routing) error {
		for _, d := range rt.shards {
			if err := rt.awaitPhysicalCompaction(ctx, d, req.Revision); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r *routing) tryCompact(ctx context.Context, req *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	if d, err := r.whole(); err == nil && !d.Descriptor().Ordered {
		// errMoved means that the shard has just become ordered, so the system shard must record the compaction.
		if resp, err := r.compactUnordered(ctx, d, req); !errors.Is(err, errMoved) {
			return resp, err
		}
	}
	return r.compactAll(ctx, req.Revision)
}

// AwaitCompacted waits until the shards have freed the space of the newest compaction known to this node. It skips shards that
// cannot apply the compaction, such as those without a leader. It returns the compaction revision, or 0 if there is none.
func (r *Router) AwaitCompacted(ctx context.Context) (int64, error) {
	rev := r.system.State().Order.Compacted
	for _, d := range r.routes().shards {
		rev = max(rev, d.Compacted())
	}
	if rev <= 0 {
		return 0, nil
	}
	// While any shard is down, limit the wait for the others to apply the compaction. A transaction whose primary is down
	// keeps its key locks on healthy shards, which blocks their compaction.
	deadline := time.Now().Add(r.election + reports.Interval)
	follows := func(d dataShard) bool {
		return hasLeader(d) && (d.Compacted() >= rev || time.Now().Before(deadline) || len(r.Leaderless()) == 0)
	}
	return rev, r.reroute(ctx, func(rt *routing) error {
		for _, d := range rt.shards {
			if err := whileLed(ctx, d, follows, func(ctx context.Context) error { return rt.awaitPhysicalCompaction(ctx, d, rev) }); err != nil {
				return err
			}
		}
		return nil
	})
}

// ConfirmSize returns when DBSize reflects every deletion and compaction that was acknowledged before the
// call, on the shards that have a leader.
func (r *Router) ConfirmSize(ctx context.Context) error {
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	err := r.reroute(ctx, func(rt *routing) error {
		g, ctx := errgroup.WithContext(ctx)
		for _, d := range rt.shards {
			g.Go(func() error {
				return whileLed(ctx, d, hasLeader, func(ctx context.Context) error { return r.confirm(ctx, d) })
			})
		}
		return g.Wait()
	})
	if err == nil {
		_, err = r.AwaitCompacted(ctx)
	}
	return err
}

// Reclaimable returns the bytes of history that a compaction can free now: those of the shards that have a leader.
func (r *Router) Reclaimable() (bytes int64) {
	for _, d := range r.routes().shards {
		if hasLeader(d) {
			retained, current := d.sizes()
			bytes += retained - current
		}
	}
	return bytes
}

// awaitPhysicalCompaction waits until d has removed the history below rev from disk. It returns shard.ErrFrozen if the
// routing changes, because the replica of a retired or moved shard may never compact.
func (r *routing) awaitPhysicalCompaction(ctx context.Context, d dataShard, rev int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(r.layout.Current, cancel)
	defer stop()
	err := d.AwaitPhysicalCompaction(ctx, rev)
	if r.outdated() {
		return shard.ErrFrozen
	}
	return err
}

// compactUnordered compacts a shard that counts its own revisions. It returns errMoved if the shard has become ordered,
// because an ordered shard rejects the command.
func (r *Router) compactUnordered(ctx context.Context, d dataShard, req *pb.CompactionRequest) (resp *pb.CompactionResponse, err error) {
	err = r.atLeader(ctx, d, func(ctx context.Context, l leader.Leader) error {
		if d.Descriptor().Ordered {
			return errMoved
		}
		result, err := shard.WriteOne(ctx, l, nil, shard.KindCompact, req)
		if err == nil {
			resp, err = responseOf[*pb.CompactionResponse](r, result)
		}
		return err
	})
	return resp, err
}

// compactAll records rev in the system shard as the compaction revision of all ordered shards.
func (r *Router) compactAll(ctx context.Context, rev int64) (*pb.CompactionResponse, error) {
	ctx, cancel := r.bounded(ctx)
	defer cancel()
	now, err := r.newestRevision(ctx)
	if err != nil {
		return nil, err
	}
	if rev > now.Newest {
		return nil, mvcc.ErrFutureRev
	}
	done, err := r.order.Compact(ctx, rev)
	switch {
	case err != nil:
		return nil, err
	case !done:
		return nil, mvcc.ErrCompacted
	}
	resp := &pb.CompactionResponse{Header: &pb.ResponseHeader{Revision: now.Newest}}
	r.noteShown(resp.Header)
	return resp, nil
}

// CompactTo asks the leader of each shard with a local replica to adopt the cluster's compaction revision rev, which
// starts the physical compaction. For the other shards, their providers do this.
func (r *Router) CompactTo(ctx context.Context, rev int64) error {
	return r.reroute(ctx, func(rt *routing) error { return rt.tryCompactTo(ctx, rev) })
}

func (r *routing) tryCompactTo(ctx context.Context, rev int64) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, d := range r.local {
		if d.Compacted() >= rev {
			continue
		}
		g.Go(func() error {
			return r.atLeader(ctx, d, func(ctx context.Context, l leader.Leader) error { return l.CompactTo(ctx, rev) })
		})
	}
	return g.Wait()
}

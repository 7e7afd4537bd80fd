package router

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// Retaining returns the highest revision at which a compaction keeps the last n revisions applied on this node, or 0 if
// there are at most n. Only revisions that changed a key count. On a solo shard all do, but some of the oracle's
// revisions are discarded or change nothing.
func (r *Router) Retaining(ctx context.Context, n int64) (int64, error) {
	return routed(ctx, r, n, (*routing).tryRetaining)
}

func (r *routing) tryRetaining(ctx context.Context, n int64) (int64, error) {
	if d, err := r.whole(); err == nil && !d.Descriptor().Ordered {
		return max(d.Rev()-n, 0), nil
	}
	// Collect n+1 revisions. The oldest is the one to compact at.
	newest := make([]int64, 0, 64)
	for _, d := range r.shards {
		var err error
		if newest, err = newestChanges(ctx, d, newest, int(n)+1); err != nil {
			return 0, err
		}
	}
	if int64(len(newest)) <= n {
		return 0, nil
	}
	return newest[n], nil
}

// newestChanges merges the revisions that changed d into the descending list newest, and returns at most the first n.
func newestChanges(ctx context.Context, d dataShard, newest []int64, n int) ([]int64, error) {
	lowest := int64(0)
	if len(newest) == n {
		lowest = newest[n-1]
	}
	changes, err := d.changesAbove(ctx, lowest, n)
	if errors.Is(err, raft.ErrTimeout) {
		return newest, nil // leaving out an unavailable shard only keeps more history
	}
	if err != nil {
		return nil, err
	}
	newest = append(newest, changes...)
	slices.SortFunc(newest, func(a, b int64) int { return cmp.Compare(b, a) })
	newest = slices.Compact(newest)
	return newest[:min(len(newest), n)], nil
}
